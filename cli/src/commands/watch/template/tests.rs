use villein_testing::Folder;

use super::*;

const SERVERS: &str = "{% for m in members %}\n{{ m.name }}:{{ m.tags.port }}\n{% endfor %}\n";

pub(in crate::commands::watch) fn load(source: impl AsRef<[u8]>) -> Result<Renderer, String> {
    let folder = Folder::new();
    // With this name, the engine would by default print values as JSON.
    let path = folder.path("t.json");
    std::fs::write(&path, source).unwrap();
    Renderer::load(Some(path.clone().into())).map_err(|error| error.replace(&path, "FILE"))
}

/// Returns the output, and the names that are left out.
fn render(renderer: &Renderer, list: &[Member]) -> (Result<String, String>, String) {
    let rendering = renderer.render(list, list);
    let mut names = Vec::from_iter(rendering.left_out.into_iter().map(|(.., name)| name));
    names.sort();
    let output = rendering.output.map(|it| lossy(&it));
    (output, lossy(&names.join(&b',')))
}

fn web(name: &str, tags: &[(&str, &str)]) -> Member {
    Member::example(name, "10.0.0.1:7946", tags)
}

#[test]
fn a_member_has_its_addresses_and_tags() {
    let source = "{% for m in members %}{{ m.ip }} {{ m.host }} {{ m.port }} {{ m.tags | tojson }} {{ m.raw_tags | tojson }}{% endfor %}";
    let member = Member::example("a", "[fd00::1]:7", &[("k", "v"), ("note", "a \"b\"")]);
    assert_eq!(
        render(&load(source).unwrap(), &[member]).0.unwrap(),
        r#"fd00::1 [fd00::1] 7 {"k": "v"} {"k": "v", "note": "a \"b\""}"#
    );
}

#[test]
fn members_that_cannot_be_rendered_are_left_out_however_a_tag_is_used() {
    let list = [
        web("a", &[("port", "80"), ("note", "odd text")]),
        web("b", &[("port", "80\nserver evil")]),
        web("c", &[("port", "")]),
        web("d", &[]),
        web("e f", &[("port", "80")]),
    ];
    let each = |text| format!("{{% for m in members %}}{{{{ {text} }}}}{{% endfor %}}");
    for (source, wanted) in [
        (SERVERS.to_owned(), "a:80\n"),
        (each("m.name ~ ':' ~ m.tags.port"), "a:80"),
        (each("[m.name, m.tags.port] | join(':')"), "a:80"),
        (each("{'p': [m.tags.port]} | tojson"), r#"{"p": ["80"]}"#),
        (each("m.tags.port | int"), "80"),
        (each("[m.tags.port]"), "['80']"),
        (each("m.tags.port | e"), "80"),
        (
            each("[m] | map(attribute='tags.port') | list | trim"),
            "['80']",
        ),
        (each("m.tags.port }}{{ ',' if not loop.last"), "80"),
        (each("'%s' | format(m.tags.port)"), "80"),
        (
            "{{ members | map(attribute='tags.port') | join(',') }}".into(),
            "80",
        ),
        (
            "{{ members | join(',', attribute='tags.port') }}".into(),
            "80",
        ),
    ] {
        let rendered = render(&load(&source).unwrap(), &list);
        assert_eq!(
            rendered,
            (Ok(wanted.into()), "b,c,d,e f".into()),
            "{source}"
        );
    }
}

/// Returns a template with this line for the role `web`, and a harmless one for `api`.
fn two_services(line: &str) -> Renderer {
    let source = format!(
        "{{% for m in members if m.tags.role == 'web' %}}\n{line}\n{{% endfor %}}\n\
         {{% for m in members if m.tags.role == 'api' %}}\n{{{{ m.name }}}}\n{{% endfor %}}\n"
    );
    load(source).unwrap()
}

fn fleet() -> [Member; 4] {
    [
        web("api1", &[("role", "api"), ("weight", "2")]),
        web("web1", &[("role", "web"), ("port", "80")]),
        web(
            "web2",
            &[("role", "web"), ("port", "80"), ("backup", "yes")],
        ),
        web("web3", &[("role", "web")]),
    ]
}

#[test]
fn a_typo_is_not_blamed_on_a_missing_tag() {
    for (line, wanted) in [
        ("{{ m.name | lowr }}", "unknown filter"),
        ("{{ m.name is lowr }}", "unknown test"),
        ("{{ m.address }}", "`m.address` is undefined"),
        ("{{ m.tag.port }}", "`m.tag` is undefined"),
        ("{{ nmae }}", "`nmae` is undefined"),
        ("{{ [m.name, m.hots] | join }}", "undefined value"),
        // An optional tag that these members lack is not the cause.
        ("{{ m.tags.weight | default(1) }} {{ m.hots }}", "m.hots"),
        (
            "{% set h = m.hots %}{{ m.tags.weight | d(1) }}{{ h }}",
            "m.hots",
        ),
        ("{{ m.hots if m.tags.backup is undefined }}", "m.hots"),
    ] {
        let output = two_services(line).render(&fleet(), &fleet()).output;
        assert!(
            matches!(&output, Err(it) if it.contains(wanted)),
            "{line}: {output:?}"
        );
    }
}

#[test]
fn a_missing_tag_costs_only_the_member_that_needs_it() {
    for line in [
        "{{ m.tags.port }}",
        "{{ m.tags.port | int // 100 + 80 }}",
        "{{ m.tags.port[:1] }}0",
        "8{{ m.tags.port | int % 10 }}",
        "{{ 6400 // (m.tags.port | int) }}",
        "{{ m.tags.port | length * 40 }}",
        "{{ [m.tags.port | int, 1] | max }}",
        "{{ m.tags.weight | default('') }}{{ m.tags.port }}",
        "{% set p = m.tags.port %}{% set w = m.tags.unused | d(1) | int %}{{ p }}",
        "{{ m.tags.port ~ (m.tags.weight | default('')) }}",
        "{{ m.tags.port if m.tags.drain is undefined }}{{ other | default('') }}",
    ] {
        let rendered = render(&two_services(&format!("{line}.")), &fleet());
        assert_eq!(
            rendered,
            (Ok("80.\n80.\napi1\n".into()), "web3".into()),
            "{line}"
        );
    }
    let source = "{% for m in members[3:] %}{% set p = m.tags.port %}\
        {{ members[0].tags.port | default(9) }}{{ p }}{% endfor %}";
    let rendered = render(&load(source).unwrap(), &fleet());
    assert_eq!(rendered, (Ok(String::new()), "web3".into()));
    let source = "{% for port, all in members | groupby('tags.port') %}{{ port }}{% endfor %}";
    let rendered = render(&load(source).unwrap(), &fleet());
    assert_eq!(rendered, (Ok("80".into()), "api1,web3".into()));
}

#[test]
fn replicas_stay_when_one_of_them_lacks_a_tag() {
    let source = "{% set primary = members | selectattr('tags.db', 'eq', 'primary') | first %}\
        {% for m in members if m.tags.db == 'replica' %}\
        {{ m.tags.weight | default(1) }} {{ m.name }}:{{ m.tags.port }}<{{ primary.name }} {% endfor %}";
    let renderer = load(source).unwrap();
    let list = [
        web("db1", &[("db", "primary"), ("weight", "2")]),
        web("db2", &[("db", "replica"), ("port", "1")]),
        web("db3", &[("db", "replica")]),
        web("lb", &[]),
    ];
    assert_eq!(
        render(&renderer, &list),
        (Ok("1 db2:1<db1 ".into()), "db3,lb".into())
    );
    let output = renderer.render(&list[1..], &list).output;
    assert!(output.is_err(), "{output:?}");
}

#[test]
fn a_missing_tag_in_a_condition_leaves_its_member_out() {
    let (output, left_out) = render(
        &two_services("{{ m.name }}{{ ' backup' if m.tags.backup }}"),
        &fleet(),
    );
    assert_eq!(
        (&*output.unwrap(), &*left_out),
        ("web2 backup\napi1\n", "web1,web3")
    );
}

#[test]
fn a_loop_control_that_the_engine_cannot_run_is_refused() {
    let each = |text: &str| format!("{{% for m in members %}}\n{text}{{% endfor %}}");
    for (block, end) in [
        ("with a = 1", "with"),
        ("filter lower", "filter"),
        ("set a", "set"),
        ("set a | indent(width=2)", "set"),
        ("autoescape true", "autoescape"),
    ] {
        let inside = |text| each(&format!("{{% {block} %}}{text}{{% end{end} %}}"));
        let error = load(inside("{% if m.name == 'b' %}{% continue %}{% endif %}"))
            .err()
            .expect(block);
        assert!(
            error.starts_with("FILE:2: `continue` does not work"),
            "{error}"
        );
        assert!(load(inside("{% for i in [] %}{% else %}{% break %}{% endfor %}")).is_err());
        assert!(
            load(inside(
                "{% for i in [1] %}{% if i %}{% else %}{% break %}{% endif %}{% endfor %}"
            ))
            .is_ok()
        );
        assert!(
            load(inside("{% for i in [1] %}{% break %}{% endfor %}")).is_ok(),
            "{block}"
        );
    }
    let after =
        "{% set a = 1 %}{% with b = 2 %}{% endwith %}{% raw %}{% with %}{% endraw %}{% break %}";
    assert!(load(each(after)).is_ok());
    assert!(load(each("{{ loop.cycle() }}")).is_err());
}

#[test]
fn a_reload_keeps_members_whose_names_are_part_of_a_word() {
    let [old, new] = ["role", "rol"].map(|key| {
        let members = format!("members | selectattr('tags.{key}', 'eq', 'web')");
        load(format!(
            "{{% for m in {members} %}}{{{{ m.name }}}}.dc1 {{% endfor %}}"
        ))
        .unwrap()
    });
    let installed = old.render(&fleet(), &fleet());
    let reload =
        |it: &Renderer| it.require_members(&old, &installed, &fleet(), &fleet(), &BTreeSet::new());
    assert!(reload(&old).is_ok());
    assert!(reload(&new).err().unwrap().contains("would not print web1"));
}

#[test]
fn a_member_that_would_print_only_indentation_is_left_out() {
    let source = "{% for m in members %}\n  {% if m.tags.role == 'web' %}{{ m.name }}{% endif %}\n{% endfor %}";
    let list = [web("lb", &[]), web("web1", &[("role", "web")])];
    assert_eq!(
        render(&load(source).unwrap(), &list),
        (Ok("  web1".into()), "lb".into())
    );
}

#[test]
fn hundreds_of_members_may_lack_a_tag() {
    let tags: [&[_]; 2] = [&[], &[("port", "80")]];
    let list = Vec::from_iter((0..200).map(|it| web(&format!("n{it}"), tags[it % 2])));
    let rendering = load(SERVERS).unwrap().render(&list, &list);
    assert!(rendering.output.is_ok() && rendering.members.iter().all(|it| !it.tags.is_empty()));
    assert_eq!(rendering.members.len(), 100);
}

#[test]
fn without_a_template_the_lines_are_those_of_handlers() {
    let member = web("a", &[("role", "web"), ("note", "x\ny")]);
    assert_eq!(
        render(&Renderer::Lines, &[member]).0.unwrap(),
        "a\t10.0.0.1\tweb\tnote=x\\ny,role=web\n"
    );
}

#[test]
fn templates_work_as_editors_save_them() {
    let windows = format!("\u{feff}{}", SERVERS.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(windows.encode_utf16().flat_map(bytes));
    for source in [
        windows.clone().into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        let (output, _) = render(&load(source).unwrap(), &[web("a", &[("port", "80")])]);
        assert_eq!(output.unwrap(), "a:80\n");
    }
}

#[test]
fn mistakes_are_found_at_the_start_with_file_and_line() {
    let each = |text| format!("{{% for m in members %}}\n{{{{ {text} }}}}{{% endfor %}}").into();
    let rows: [(Vec<u8>, &str); 12] = [
        ("\n{% for".into(), "FILE:2: syntax error"),
        ("\n{% include 'other' %}".into(), "FILE:2: syntax error"),
        ("\n{{ memebers }}".into(), "FILE:2: undefined value"),
        (each("m.nmae"), "FILE:2: undefined value: `m.nmae`"),
        (
            "\n{% for m in memebers %}{{ m.name }}{% endfor %}".into(),
            "FILE:2: undefined value",
        ),
        (each("m.tag.port"), "FILE:2: undefined value"),
        (each("m.name | uper"), "FILE:2: unknown filter"),
        (
            each("m.tags.items()"),
            "FILE:2: unknown function: tags have no methods",
        ),
        (b"\ncaf\xe9".into(), "FILE:2: the text is not UTF-8"),
        ("{\0{\0".into(), "FILE:1: the text is not UTF-8"),
        (" \r\n".into(), "FILE:1: the template is empty"),
        (
            vec![b'x'; 2 << 20],
            "cannot read the template 'FILE': the file exceeds the limit of 1 MiB",
        ),
    ];
    for (source, wanted) in rows {
        let error = load(source).err().expect(wanted);
        assert!(error.starts_with(wanted), "{wanted}: {error}");
    }
}

#[test]
fn a_template_that_needs_particular_members_is_accepted() {
    let source =
        "{% for i in range(1) %}{{ members[1].name }}{{ other | default('') }}{% endfor %}";
    let (output, _) = render(&load(source).unwrap(), &[web("a", &[]), web("b", &[])]);
    assert_eq!(output.unwrap(), "b");
}

#[test]
fn work_and_output_are_bounded() {
    for (source, wanted) in [
        (
            "{% for i in range(9999) %}{% set x = 'x' * 9000000 %}{% endfor %}",
            "steps",
        ),
        (
            "{% for i in range(9999) %}{{ 'x' * 1000000 }}{% endfor %}",
            "exceeds 16 MiB",
        ),
        ("{{ (['x' * 1000000] * 9999) | tojson }}", "steps"),
    ] {
        let error = load(source).err().expect(source);
        assert!(error.contains(wanted), "{source}: {error}");
    }
}

#[test]
fn a_variable_may_be_set_in_branches() {
    let source = "{% for m in members %}{% if m.tags.dc == 'east' %}{% set weight = 10 %}\
        {% elif m.tags.dc == 'west' %}{% set weight = 1 %}{% endif %}{{ weight }}{% endfor %}";
    let (output, _) = render(&load(source).unwrap(), &[web("a", &[("dc", "west")])]);
    assert_eq!(output.unwrap(), "1");
    for typo in ["{{ wieght }}", "{{ weight }}{{ m.hots }}"] {
        assert!(
            load(source.replace("{{ weight }}", typo)).is_err(),
            "{typo}"
        );
    }
}
