use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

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

#[test]
fn drains_take_effect_and_no_value_removes_a_member() {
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
    let (mut hard_drains, mut kept) = (0, 0);
    for (seed, line) in (0..90).zip(LINES.iter().cycle()) {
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
            let after = watcher.installed.as_deref().unwrap();
            for old in &before {
                let place = format!("seed {seed}, step {step}, {}: {line}", lossy(&old.name));
                let is_listed = names(after).contains(&old.name);
                match selected.iter().find(|it| it.name == old.name) {
                    Some(new) if is_listed => kept += usize::from(!after.contains(new)),
                    Some(new) => {
                        // With good values in place of its new ones, it must still be unprintable.
                        let mut fixed = new.clone();
                        for (key, value) in &mut fixed.tags {
                            let is_hidden = |it: &Vec<u8>| it.is_empty() || it.contains(&b',');
                            // The installed entry works with such a value.
                            let is_alike =
                                |it: &Vec<u8>| it == value || is_hidden(it) && is_hidden(value);
                            if !old.tags.get(key).is_some_and(is_alike) {
                                *value = "1".into();
                            }
                        }
                        let alone = watcher.renderer.render(&vec![fixed; 3], &[], &[]);
                        assert!(alone.output.is_err(), "removed for a value: {place}");
                    }
                    None if is_listed => {
                        let others = Vec::from_iter(after.iter().filter(|it| *it != old).cloned());
                        let is_complete = |it: &&Member| has_installed || it.tags.len() == 2;
                        let remains = selected
                            .iter()
                            .filter(is_complete)
                            .any(|it| names(&others).contains(&it.name));
                        let works = passes(&watcher.rules(&selected).render(&others));
                        assert!(!(remains && works), "not drained: {place}");
                    }
                    None => hard_drains += usize::from(is_hard),
                }
            }
        }
    }
    assert!(hard_drains > 100 && kept > 100, "{hard_drains}, {kept}");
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
