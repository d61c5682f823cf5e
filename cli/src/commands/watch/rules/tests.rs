use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use villein_testing::{is_thorough, repetitions};

use super::*;
use crate::commands::check::tag::CheckTag;
use crate::commands::watch::template::tests::load;
use crate::output::lossy;

const SERVER: &str = "{{ m.name }}:{{ m.tags.port }}";

/// Parses a list such as `a/port=80/check.app=failing b`. The address follows from the name.
fn list(text: &str) -> Vec<Member> {
    Vec::from_iter(text.split_whitespace().map(|word| {
        let tags = Vec::from_iter(word.split('/').filter_map(|it| it.split_once('=')));
        let addr = format!("[fd00::{}]:1", word.as_bytes()[0]);
        let member = Member::example(&word[..1], &addr, &tags);
        let health = CheckTag::new("app").unwrap().read(&member.tags);
        Member { health, ..member }
    }))
}

fn check(output: &Arc<[u8]>) -> Result<(), String> {
    match lossy(output).contains("80800") {
        true => Err("no port".into()),
        false => Ok(()),
    }
}

fn passes(rendering: &Rendering) -> bool {
    rendering.output.as_ref().is_ok_and(|it| check(it).is_ok())
}

struct Watcher {
    renderer: Renderer,
    installed: Option<Vec<Member>>,
    rejected: Rejected,
}

impl Watcher {
    fn new(line: &str) -> Self {
        Self {
            renderer: load(format!("{{% for m in members %}}{line} {{% endfor %}}")).unwrap(),
            installed: None,
            rejected: Rejected::default(),
        }
    }

    fn rules<'a>(&'a self, selected: &'a [Member]) -> Rules<'a> {
        Rules {
            renderer: &self.renderer,
            selected,
            installed: self.installed.as_deref(),
            timeout: Duration::MAX,
        }
    }

    /// Makes one attempt, and returns the output that it has installed.
    fn install(&mut self, selected: &[Member]) -> Option<String> {
        let mut rejected = std::mem::take(&mut self.rejected);
        let rules = self.rules(selected);
        let mut accepted = rules.wanted();
        if !passes(&accepted) {
            let part = rules.accepted_part(&accepted.members, &mut rejected, check);
            self.rejected = rejected;
            accepted = part?;
        }
        assert!(passes(&accepted));
        self.installed = Some(accepted.members);
        Some(lossy(&accepted.output.unwrap()).trim().into())
    }

    fn want(&mut self, selected: &str) -> Option<String> {
        self.install(&list(selected))
    }
}

/// One attempt of a watcher to install a list, after some tags have changed.
struct Attempt<'a> {
    watcher: &'a Watcher,
    /// The members that are not drained.
    selected: &'a [Member],
    /// The installed list before and after the attempt.
    before: &'a [Member],
    after: &'a [Member],
    /// Whether the wanted list failed to render or to pass the check.
    is_hard: bool,
    has_installed: bool,
    /// The seed, the step and the template, for the message of a failure.
    place: String,
}

impl Attempt<'_> {
    fn selected_version(&self, old: &Member) -> Option<&Member> {
        self.selected.iter().find(|it| it.name == old.name)
    }

    fn still_lists(&self, old: &Member) -> bool {
        names(self.after).contains(&old.name)
    }
}

/// Changes tags and drains members at random, under various templates, and visits each attempt.
fn for_random_attempts(mut visit: impl FnMut(&Attempt<'_>)) {
    const LINES: [&str; 9] = [
        SERVER,
        "{% set p = m.tags.port | int %}{{ m.name }}:{{ p }}",
        "{{ m.name }}{% if m.tags.tls is defined %}{{ m.tags.port }}{% endif %}",
        "{{ m.name }}{{ ' backup' if m.tags.tls == '1' }}",
        "{{ m.tags.tls | default(m.tags.port) | int }}",
        "{% if m.tags.tls is undefined %}{{ {'1': 'a', '80': 'b'}[m.tags.port] }}{% endif %}",
        "{{ members | map(attribute='tags.port') | join(',') }}",
        "{{ 100 // (m.tags.port | int) }}{{ m.hots if m.tags.tls == 'x' }}",
        "{{ m.tags.port }}{{ members[2].name }}",
    ];
    const VALUES: [&str; 9] = ["1", "1", "80", "80", "0", "x", "80800", "80,443", ""];
    for (seed, line) in repetitions(LINES.len(), 0..90).zip(LINES.iter().cycle()) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |count: usize| random.next_u32() as usize % count;
        let mut all = list(&"a b c d e ".replace(' ', "/port=80/tls=1 "));
        let mut watcher = Watcher::new(line);
        watcher.install(&all).unwrap();
        for step in 0..30 {
            for _ in 0..=below(2) {
                let (tags, key) = (&mut all[below(5)].tags, ["port", "tls"][below(2)]);
                match below(9) {
                    0 => tags.remove(key.as_bytes()),
                    1 => tags.insert("drained".into(), Vec::new()),
                    2..5 => tags.remove(&b"drained"[..]),
                    _ => tags.insert(key.into(), VALUES[below(9)].into()),
                };
            }
            let mut selected = all.clone();
            selected.retain(|it| !it.tags.contains_key(&b"drained"[..]));
            let before = watcher.installed.clone().unwrap();
            let is_hard = !passes(&watcher.rules(&selected).wanted());
            let has_installed = watcher.install(&selected).is_some();
            visit(&Attempt {
                watcher: &watcher,
                selected: &selected,
                before: &before,
                after: watcher.installed.as_deref().unwrap(),
                is_hard,
                has_installed,
                place: format!("seed {seed}, step {step}: {line}"),
            });
        }
    }
}

/// Checks that the random attempts have often reached the case that a property is about.
#[track_caller]
fn assert_covered(cases: usize) {
    let min = if is_thorough() { 100 } else { 5 };
    assert!(cases > min, "only {cases} cases");
}

#[test]
fn drains_take_effect() {
    let mut hard_drains = 0;
    for_random_attempts(|attempt| {
        let is_drained = |it: &&Member| attempt.selected_version(it).is_none();
        for old in attempt.before.iter().filter(is_drained) {
            if attempt.still_lists(old) {
                let (name, place) = (lossy(&old.name), &attempt.place);
                assert!(
                    !works_without(attempt, old),
                    "{name} is not drained: {place}"
                );
            } else {
                hard_drains += usize::from(attempt.is_hard);
            }
        }
    });
    assert_covered(hard_drains);
}

/// Returns `true` if the installed list passes without `old`, and still has a selected member.
fn works_without(attempt: &Attempt<'_>, old: &Member) -> bool {
    let others = Vec::from_iter(attempt.after.iter().filter(|it| *it != old).cloned());
    let is_complete = |it: &&Member| attempt.has_installed || it.tags.len() == 2;
    let remains = attempt
        .selected
        .iter()
        .filter(is_complete)
        .any(|it| names(&others).contains(&it.name));
    let works = passes(&attempt.watcher.rules(attempt.selected).render(&others));
    remains && works
}

#[test]
fn no_value_removes_a_member() {
    let mut kept = 0;
    for_random_attempts(|attempt| {
        for old in attempt.before {
            let Some(new) = attempt.selected_version(old) else {
                continue;
            };
            if attempt.still_lists(old) {
                kept += usize::from(!attempt.after.contains(new));
            } else {
                let (name, place) = (lossy(&old.name), &attempt.place);
                assert!(
                    may_be_removed(&attempt.watcher.renderer, old, new),
                    "{name} is removed for a value: {place}"
                );
            }
        }
    });
    assert_covered(kept);
}

/// Returns `true` if a member has no entry even with good values in place of its new ones, or if
/// its entry needs a tag that it has deleted.
fn may_be_removed(renderer: &Renderer, old: &Member, new: &Member) -> bool {
    let alone = |member: &Member| {
        let list = vec![member.clone(); 3];
        renderer.render(&list, &[], &[]).output.ok()
    };
    let has_entry =
        alone(&with_good_values(old, new)).is_some_and(|it| !it.trim_ascii().is_empty());
    let needs_deleted_tag = alone(new).is_none() && alone(&with_deleted_tags(old, new)).is_some();
    !has_entry || needs_deleted_tag
}

fn with_good_values(old: &Member, new: &Member) -> Member {
    let mut fixed = new.clone();
    for (key, value) in &mut fixed.tags {
        let is_hidden = |it: &Vec<u8>| it.is_empty() || it.contains(&b',');
        // The installed entry works with such a value.
        let is_alike = |it: &Vec<u8>| it == value || is_hidden(it) && is_hidden(value);
        if !old.tags.get(key).is_some_and(is_alike) {
            *value = "1".into();
        }
    }
    fixed
}

fn with_deleted_tags(old: &Member, new: &Member) -> Member {
    let mut undeleted = new.clone();
    for key in old.tags.keys() {
        undeleted
            .tags
            .entry(key.clone())
            .or_insert_with(|| "1".into());
    }
    undeleted
}

#[test]
fn a_deleted_tag_removes_its_member_only_while_another_has_it() {
    let mut watcher = Watcher::new(SERVER);
    assert_eq!(watcher.want("a b"), None);
    watcher.want("a/port=1 b/port=2 c/port=3");
    assert_eq!(watcher.want("a b/port=2 c/port=3").unwrap(), "b:2 c:3");
    assert_eq!(watcher.want("a b").unwrap(), "b:2");
    let mut watcher = Watcher::new("{{ {'east': 9}[m.tags.dc] }}");
    watcher.want("a/dc=east b/dc=east");
    assert_eq!(watcher.want("a b/dc=east").unwrap(), "9");
}

/// Returns `true` if a member is still listed after it has changed its tags.
fn stays_listed(line: &str, old_tags: &str, new_tags: &str) -> bool {
    let mut watcher = Watcher::new(line);
    watcher.want(&format!("a/{old_tags} b/{old_tags}")).unwrap();
    watcher.want(&format!("a/{new_tags} b/{old_tags}"));
    let listed = watcher.installed.unwrap();
    assert_eq!(listed.last().unwrap().name, b"b");
    listed.len() == 2
}

#[test]
fn a_deleted_tag_drains_whatever_else_has_changed() {
    for port in [
        "{{ m.tags.http }}",
        "{% set service = 'http' %}{{ m.tags[service] }}",
        "{{ (m.tags.http | split('/'))[0] }}",
        "{{ {'80': 'plain'}[m.tags.http] }}",
    ] {
        let line = format!("{{{{ m.tags.weight | int }}}} {port}");
        for tags in ["weight=1/state=draining", "weight=0", "weight=", "weight=x"] {
            assert!(
                !stays_listed(&line, "http=80/weight=1", tags),
                "{line}: {tags}"
            );
        }
        assert!(stays_listed(&line, "http=80/weight=1", "http=/weight=0"));
        assert!(stays_listed(
            &line,
            "http=80/weight=1/unused=1",
            "http=80/weight=x"
        ));
    }
}

#[test]
fn a_hidden_value_deselects_unless_the_entry_needs_its_tag() {
    const OLD: &str = "role=web/port=80";
    for condition in [
        "m.tags.role",
        "m.tags.role == 'web'",
        "m.tags.role in ['api', 'web']",
        "m.tags.role == 'api' or m.tags.role == 'web'",
        "m.tags.role is startingwith('w') and m.tags.role != 'worker'",
        "m.tags.port | int > 0 and m.tags.role == 'web'",
    ] {
        let line = |entry| format!("{{% if {condition} %}}{entry}{{% endif %}}");
        let any_role_selects = condition == "m.tags.role";
        for (tags, stays) in [
            ("role=/port=80", false),
            ("role=db,cache/port=80", any_role_selects),
        ] {
            for line in [line(SERVER), line(SERVER).repeat(2)] {
                assert_eq!(stays_listed(&line, OLD, tags), stays, "{line}: {tags}");
            }
            for entry in ["{{ m.tags.role }}", "{{ {'web': 1}[m.tags.role] }}"] {
                assert!(
                    stays_listed(&line(entry), OLD, tags),
                    "{condition}: {entry}"
                );
            }
        }
        assert!(
            stays_listed(&line(SERVER), OLD, "role=web/port="),
            "{condition}"
        );
    }
    let line = "{% if m.tags.role == 'web' %}{{ m.tags.port | int }}{% endif %}";
    for tags in ["role=/port=", "role=/port=x", "role="] {
        assert!(!stays_listed(line, OLD, tags), "{tags}");
    }
    let line = "{{ m.name }}{{ ' backup' if m.tags.role == 'web' }}";
    assert!(stays_listed(line, OLD, "role=/port=80"));
}

#[test]
fn a_hidden_value_that_still_selects_keeps_the_entry() {
    const OLD: &str = "role=web/port=80";
    for condition in [
        "'web' in m.tags.role",
        "'web' in m.tags.role | split(',')",
        "m.tags.role is startingwith('web')",
    ] {
        let line = format!("{{% if {condition} %}}{{{{ m.tags.port | int }}}}{{% endif %}}");
        for (tags, stays) in [
            ("role=web,cache/port=80", true),
            ("role=web,cache/port=", true),
            ("role=web,cache", false),
            ("role=db,cache/port=80", false),
            ("role=/port=80", false),
        ] {
            assert_eq!(stays_listed(&line, OLD, tags), stays, "{condition}: {tags}");
        }
    }
    let line = "{{ m.name if 'web' in m.tags.role and 'eu' in m.tags.dc }}";
    assert!(stays_listed(line, "role=web/dc=eu", "role=web,db/dc=eu,us"));
    assert!(!stays_listed(line, "role=web/dc=eu", "role=web,db/dc="));
}

#[test]
fn a_hidden_value_keeps_no_entry_in_a_pool_that_it_has_left() {
    let pools = "{% if loop.first %}\
        WEB {% for m in members if 'web' in m.tags.role %}{{ m.name }} {% endfor %}\
        DB {% for m in members if 'db' in m.tags.role %}{{ m.name }}={{ m.tags.shard }} {% endfor %}\
        {% endif %}";
    for (tags, expected) in [
        ("role=db,cache/shard=1", "WEB a DB"),
        ("role=web,db/shard=1,2", "WEB a b DB"),
    ] {
        let mut watcher = Watcher::new(pools);
        let installed = watcher.want("a/role=web b/role=web").unwrap();
        let wanted = watcher.want(&format!("a/role=web b/{tags}"));
        assert_eq!(wanted.unwrap_or(installed).trim(), expected);
    }
}

#[test]
fn a_hidden_value_keeps_no_line_that_its_member_has_lost() {
    for (primary, replica) in [
        ("write {{ m.name }}", "read {{ m.name }}"),
        ("{{ m.name }} weight 100", "{{ m.name }} weight 1"),
        ("{{ m.name }}\nwrite", "{{ m.name }}"),
    ] {
        let line = format!(
            "{{% if 'primary' in m.tags.role %}}\n{primary}:{{{{ m.tags.port }}}}\n\
             {{% elif 'replica' in m.tags.role %}}\n{replica}:{{{{ m.tags.port }}}}\n{{% endif %}}"
        );
        for (tags, stays) in [
            ("role=replica,backup/port=80", false),
            ("role=replica,backup/port=", false),
            ("role=primary,backup/port=80", true),
            ("role=primary,backup/port=", true),
        ] {
            let old = "role=primary/port=80";
            assert_eq!(stays_listed(&line, old, tags), stays, "{line}: {tags}");
        }
    }
}

#[test]
fn a_move_within_one_line_is_noticed() {
    for (primary, replica) in [("write=", "read="), ("*", ""), ("", "ro:")] {
        let line = format!(
            "{{% if 'primary' in m.tags.role %}}{primary}{{{{ m.name }}}}\
             {{% elif 'replica' in m.tags.role %}}{replica}{{{{ m.name }}}}{{% endif %}}"
        );
        assert!(
            !stays_listed(&line, "role=primary", "role=replica,backup"),
            "{line}"
        );
        assert!(
            stays_listed(&line, "role=primary", "role=primary,backup"),
            "{line}"
        );
    }
}

#[test]
fn a_fallback_line_does_not_hide_a_move() {
    let mut watcher = Watcher::new(
        "{% if loop.first %}{% for m in members if 'primary' in m.tags.role %}write {{ m.ip }}\n\
         {% else %}write fd00::1\n{% endfor %}\
         {% for m in members if 'replica' in m.tags.role %}read {{ m.ip }}\n{% endfor %}{% endif %}",
    );
    let installed = watcher.want("a/role=primary b/role=replica").unwrap();
    assert!(installed.starts_with("write fd00::97"), "{installed}");
    let wanted = watcher.want("a/role=replica,backup b/role=replica");
    let wanted = wanted.unwrap_or(installed);
    assert!(wanted.starts_with("write fd00::1\n"), "{wanted}");
}

#[test]
fn a_further_pool_and_a_changed_total_are_no_move() {
    for end in [" ", "\n"] {
        let line = "{% if loop.first %}{% set total = namespace(entries=0) %}\
            {% for m in members %}{% for pool in ['web', 'cache'] if pool in m.tags.role %}\
            {% set total.entries = total.entries + 1 %}{{ pool }} {{ m.name }}END\
            {% endfor %}{% endfor %}total {{ total.entries }}END{% endif %}";
        let line = line.replace("END", end);
        assert!(stays_listed(&line, "role=web", "role=web,cache"), "{line}");
    }
}

#[test]
fn a_hidden_value_that_still_selects_is_not_printed() {
    let mut watcher = Watcher::new(
        "{% set role = m.tags.role %}{% if 'web' in role %}{{ m.name }}{{ role[3:] }}{% endif %}",
    );
    let installed = watcher.want("a/role=web b/role=web c/role=lb").unwrap();
    let selected = "a/role=web;evil b/role=web,cache c/role=lb";
    assert_eq!(watcher.want(selected).unwrap_or(installed).trim(), "a b");
}

#[test]
fn an_empty_number_keeps_the_entry_that_prints_it_after_a_range_check() {
    for line in [
        "{% set p = m.tags.port | int %}{% if p > 0 and p < 65536 %}{{ p }}{% endif %}",
        "{% set p = m.tags.port %}{% if p in ['80', '443'] %}{{ p }}{% endif %}",
        "{% if m.tags.port | int > 0 %}{{ [m.tags.port | int, 80] | min }}{% endif %}",
    ] {
        assert!(stays_listed(line, "port=80", "port="), "{line}");
    }
    for line in [
        "{{ m.name if m.tags.on == '1' }}",
        "{{ m.name if m.tags.on | int > 0 }}",
    ] {
        assert!(!stays_listed(line, "on=1", "on="), "{line}");
    }
}

#[test]
fn a_count_of_members_keeps_nobody_listed() {
    let line = "{% if m.tags.role == 'web' %}s{{ loop.index }}/{{ members | length }}{% endif %}";
    for tags in ["role=", "other=1"] {
        assert!(!stays_listed(line, "role=web", tags), "{tags}");
    }
}

#[test]
fn a_member_is_not_mistaken_for_one_that_differs_only_in_digits() {
    let line = "{% if loop.first %}{{ m.ip }} {{ 10 if m.tags.role == 'web' else 1 }}{% endif %}";
    for tags in ["role=", "other=1"] {
        assert!(stays_listed(line, "role=web", tags), "{tags}");
    }
}

#[test]
fn members_that_are_not_printed_replace_nobody_at_a_start() {
    let watcher = Watcher::new("{{ m.name ~ ':' ~ m.tags.port if m.tags.db is undefined }}");
    let selected = list("a/port=1 b c d/db=1 e/db=1");
    let rules = watcher.rules(&selected);
    let wanted = rules.wanted();
    assert_eq!(wanted.members.len(), 3);
    assert!(
        rules
            .require_half(b"a b c", &wanted, &BTreeSet::new())
            .is_err()
    );
}

#[test]
fn a_bad_value_and_a_missing_tag_do_not_block_a_first_list() {
    let mut watcher = Watcher::new("{{ m.tags.port | int }}");
    assert_eq!(watcher.want("a/port=x b c/port=3 d/port=y").unwrap(), "3");
}

#[test]
fn failing_members_stay_if_the_only_passing_one_is_left_out() {
    let mut watcher = Watcher::new(SERVER);
    watcher.want("a/port=1 b/port=2 c/port=3 d/port=4");
    let selected = "a/port=1,2 b/port=2/check.app=failing c/check.app=passing";
    assert_eq!(watcher.want(selected).unwrap(), "a:1 b:2");
    let selected = "a/port=1,2/check.app=passing b/port=2/check.app=failing";
    assert_eq!(watcher.want(selected).unwrap(), "a:1");
}

#[test]
fn a_first_list_keeps_half_of_the_existing_file() {
    let watcher = Watcher::new(&format!("bind d {SERVER}"));
    for (existing, selected, missing, is_allowed) in [
        ("a b c", "a/port=1 b c", "", false),
        ("srv_a.dc srv_b.dc srv_c.dc", "a/port=1 b c", "", false),
        (
            "[fd00::97]:1 [fd00::98]:1 [fd00::99]:1",
            "a/port=1 b c",
            "",
            false,
        ),
        ("a b c", "a/port=1 b c", "c", true),
        ("a", "a b/port=1", "", true),
        ("[fd00::97]:1", "a b/port=1", "", true),
        ("a b c e", "a b c e/port=1 f/port=1", "", true),
        ("a b c e", "a b c e f/port=1", "", false),
        ("a b c1", "a/port=1 b c", "", true),
        ("bind d", "a/port=1 d", "", true),
        (
            "b",
            "a/port=1/check.app=passing b/port=1/check.app=failing",
            "",
            true,
        ),
    ] {
        let selected = list(selected);
        let rules = watcher.rules(&selected);
        let result = rules.require_half(
            existing.as_bytes(),
            &rules.wanted(),
            &[missing.into()].into(),
        );
        assert_eq!(result.is_ok(), is_allowed, "{existing}: {result:?}");
    }
}
