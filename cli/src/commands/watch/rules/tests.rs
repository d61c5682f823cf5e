use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use villein_testing::repetitions;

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
        self.rules(selected)
            .require_half(&accepted.members, &BTreeSet::new())
            .ok()?;
        self.installed = Some(accepted.members);
        Some(lossy(&accepted.output.unwrap()).trim().into())
    }

    fn want(&mut self, selected: &str) -> Option<String> {
        self.install(&list(selected))
    }
}

#[test]
fn a_running_watcher_installs_the_same_as_a_new_one() {
    const LINES: [&str; 7] = [
        SERVER,
        "{% set p = m.tags.port | int %}{{ m.name }}:{{ p }}",
        "{{ m.name }}{% if m.tags.tls is defined %}{{ m.tags.port }}{% endif %}",
        "{{ m.name }}{{ ' backup' if m.tags.tls == '1' }}",
        "{{ m.tags.tls | default(m.tags.port) | int }}",
        "{% if m.tags.tls is undefined %}{{ {'1': 'a', '80': 'b'}[m.tags.port] }}{% endif %}",
        "{{ 100 // (m.tags.port | int) }}{{ m.hots if m.tags.tls == 'x' }}",
    ];
    const VALUES: [&str; 9] = ["1", "1", "80", "80", "0", "x", "80800", "80,443", ""];
    let mut partial = 0;
    for (seed, line) in repetitions(LINES.len(), 0..70).zip(LINES.iter().cycle()) {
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
            // Each of these entries depends only on its own member.
            let works = |it: &&Member| {
                let alone = watcher
                    .renderer
                    .render(std::slice::from_ref(*it), &selected);
                passes(&alone) && alone.members.len() == 1
            };
            let good = Vec::from_iter(selected.iter().filter(works).cloned());
            let is_enough = good.len() * 2 >= selected.len();
            partial += usize::from(is_enough && good.len() < selected.len());
            for watcher in [&mut watcher, &mut Watcher::new(line)] {
                let installed = watcher.install(&selected).and(watcher.installed.as_ref());
                assert_eq!(
                    installed,
                    is_enough.then_some(&good),
                    "seed {seed}, step {step}: {line}"
                );
            }
        }
    }
    assert!(partial > 20, "only {partial} cases");
}

#[test]
fn a_demoted_primary_whose_tag_is_hidden_leaves_the_file() {
    let mut watcher =
        Watcher::new("{{ 'primary' if m.tags.db == 'primary' else 'replica' }}:{{ m.name }}");
    watcher.want("a/db=primary b/db=replica").unwrap();
    assert_eq!(
        watcher.want("a/db=replica,backup b/db=primary").unwrap(),
        "primary:b"
    );
}

#[test]
fn failing_members_stay_if_the_only_passing_one_is_left_out() {
    let mut watcher = Watcher::new(SERVER);
    watcher.want("a/port=1 b/port=2 c/port=3");
    for port in ["1,2", "80800"] {
        let selected = format!("a/port={port}/check.app=passing b/port=2/check.app=failing");
        assert_eq!(watcher.want(&selected).unwrap(), "b:2");
    }
}

#[test]
fn at_most_half_of_the_live_members_are_left_out() {
    let watcher = Watcher::new(SERVER);
    for (selected, missing, is_allowed) in [
        ("a/port=1 b", "", true),
        ("a/port=1 b c", "", false),
        ("a/port=1 b c", "c", true),
        ("a/port=1 b c d/port=1", "d", false),
        (
            "a/port=1/check.app=passing b/check.app=failing c/check.app=failing",
            "",
            true,
        ),
    ] {
        let members = list(selected);
        let rules = watcher.rules(&members);
        let result = rules.require_half(&rules.wanted().members, &[missing.into()].into());
        assert_eq!(result.is_ok(), is_allowed, "{selected}: {result:?}");
    }
}

#[test]
fn members_that_would_have_no_entry_do_not_count_as_left_out() {
    let leader = "{% if m.tags.leader == 'true' %}{{ m.name }}{% endif %}";
    let mut watcher = Watcher::new(leader);
    for (members, wanted) in [
        ("a b/leader=true c d", "b"),
        ("a b/leader= c/leader=true d", "c"),
        ("a b/leader= c d/leader=true", "d"),
    ] {
        assert_eq!(watcher.want(members).unwrap(), wanted);
    }
    assert_eq!(Watcher::new(leader).want("a/leader=false b c"), None);
    // These would have an entry if they had a port.
    let mut watcher =
        Watcher::new("{% if m.tags.drain is undefined %}{{ m.tags.port }}{% endif %}");
    assert_eq!(watcher.want("a/drain=1 b c"), None);
}
