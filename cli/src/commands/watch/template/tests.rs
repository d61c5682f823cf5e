use villein_testing::Folder;

use super::*;

const SERVERS: &str = "{% for m in members %}\n{{ m.name }}:{{ m.tags.port }}\n{% endfor %}\n";

fn load(source: impl AsRef<[u8]>) -> Result<Renderer, String> {
    let folder = Folder::new();
    // With this name, the engine would by default print values as JSON.
    let path = folder.path("t.json");
    std::fs::write(&path, source).unwrap();
    Renderer::load(Some(path.clone().into())).map_err(|error| error.replace(&path, "FILE"))
}

/// Returns the output, and the names that are left out.
fn render(renderer: &Renderer, list: &[Member]) -> (Result<String, String>, String) {
    let Rendering { output, left_out } = renderer.render(list);
    let mut names = Vec::from_iter(left_out.into_values().flatten());
    names.sort();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.map(text), text(names.join(&b',')))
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

#[test]
fn there_is_no_output_if_everybody_is_left_out_but_one_for_an_empty_list() {
    for renderer in [load(SERVERS).unwrap(), Renderer::Lines] {
        assert!(render(&renderer, &[web("a b", &[])]).0.is_err());
        assert_eq!(render(&renderer, &[]).0.unwrap(), "");
    }
    assert!(render(&load(SERVERS).unwrap(), &[web("a", &[])]).0.is_err());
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
    let rows: [(Vec<u8>, &str); 11] = [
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
        (" \r\n".into(), "FILE:1: the template is empty"),
        (
            vec![b'x'; 2 << 20],
            "FILE: a template can have at most 1 MiB",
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
    let source = "{% for m in members %}{{ m.name * (m.tags.n | int) }}{% endfor %}";
    let list = [web("a", &[("n", "2")]), web("b", &[("n", "20000000")])];
    let rendered = render(&load(source).unwrap(), &list);
    assert_eq!(rendered, (Ok("aa".into()), "b".into()));
}
