use super::*;
use crate::commands::watch::template::Renderer;
use crate::commands::watch::template::tests::load;
use crate::output::lossy;

const SERVERS: &str = "{% for m in members %}{{ m.name }}:{{ m.tags.port }} {% endfor %}";

/// Parses a list such as `a:80 b:8080`.
fn list(text: &str) -> Vec<Member> {
    let pairs = text.split_whitespace().filter_map(|it| it.split_once(':'));
    Vec::from_iter(pairs.map(|(name, port)| Member::example(name, "10.0.0.1:1", &[("port", port)])))
}

/// A watcher whose check rejects the word `bad`.
struct Bench {
    renderer: Renderer,
    installed: Option<Vec<Member>>,
    rejected: Rejected,
    checks: usize,
}

impl Bench {
    fn new(source: &str, installed: Option<&str>) -> Self {
        Self {
            renderer: load(source).unwrap(),
            installed: installed.map(list),
            rejected: Rejected::default(),
            checks: 0,
        }
    }

    /// Installs a part of the list, and returns its output.
    fn want(&mut self, wanted: &str) -> Option<String> {
        let wanted = list(wanted);
        self.checks = 0;
        let check = |output: &Arc<[u8]>| {
            self.checks += 1;
            if lossy(output).contains("bad") {
                Err("no".into())
            } else {
                Ok(())
            }
        };
        let rules = Rules {
            renderer: &self.renderer,
            selected: &wanted,
            installed: self.installed.as_deref(),
            timeout: Duration::MAX,
        };
        let part = rules.accepted_part(&wanted, &mut self.rejected, check)?;
        self.installed = Some(part.members);
        Some(lossy(&part.output.unwrap()).trim().into())
    }

    fn blamed(&self) -> String {
        let mut names = Vec::from_iter(self.rejected.0.iter().map(|(it, _)| lossy(&it.name)));
        names.sort();
        names.join(" ")
    }
}

#[test]
fn a_rejected_member_is_left_out_even_if_it_was_listed() {
    let mut bench = Bench::new(SERVERS, Some("a:1 b:1 c:1 d:1"));
    assert_eq!(
        bench.want("b:bad c:2 d:1 e:bad f:1").unwrap(),
        "c:2 d:1 f:1"
    );
    assert_eq!(bench.blamed(), "b e");
    assert_eq!(bench.want("b:3 e:bad f:1").unwrap(), "b:3 f:1");
    assert_eq!(bench.blamed(), "e");
}

#[test]
fn nobody_is_blamed_if_the_check_accepts_nobody() {
    let mut bench = Bench::new(&format!("bad {SERVERS}"), Some("a:1 b:1"));
    assert_eq!(bench.want("b:2 c:1"), None);
    assert_eq!((bench.blamed(), bench.checks), (String::new(), 3));
}

#[test]
fn not_everybody_is_left_out() {
    for installed in [None, Some(""), Some("a:1 b:1")] {
        assert_eq!(Bench::new(SERVERS, installed).want("c:bad d:bad"), None);
    }
}

#[test]
fn checks_are_bounded_and_many_bad_members_do_not_delay_a_drain() {
    let good = String::from_iter((0..200).map(|number| format!("b{number}:1 ")));
    let bad = String::from_iter((0..100).map(|number| format!("c{number}:bad ")));
    let mut bench = Bench::new(SERVERS, Some(&format!("a:1 {good}")));
    for _ in 0..10 {
        bench.want(&format!("a:1 {good} {bad} d:1"));
        assert!(bench.checks <= CHECKS_MAX);
    }
    assert_eq!(
        bench.want(&format!("{good} {bad} d:1")).unwrap(),
        format!("{good}d:1")
    );
    assert_eq!((bench.rejected.0.len(), bench.checks), (100, 2));
}

#[test]
fn no_listed_member_is_left_out_for_lack_of_time() {
    let port = |number| if number % 5 == 0 { "bad" } else { "2" };
    let installed = String::from_iter((0..100).map(|it| format!("n{it}:1 ")));
    let wanted = String::from_iter((0..100).map(|it| format!("n{it}:{} ", port(it))));
    let mut bench = Bench::new(SERVERS, Some(&installed));
    assert_eq!(bench.want(&wanted).unwrap().matches(":2").count(), 80);
    assert!(bench.checks > CHECKS_MAX);
}

#[test]
fn a_change_that_was_rejected_by_accident_gets_its_turn_again() {
    let mut bench = Bench::new(SERVERS, Some("a:1"));
    let rejected = list("b:bad c:1").into_iter();
    bench.rejected = Rejected(rejected.map(|it| (it, String::new())).collect());
    bench.want("a:1 b:bad c:1");
    assert_eq!(bench.want("a:1 b:bad c:1").unwrap(), "a:1 c:1");
}

#[test]
fn a_new_watcher_leaves_out_a_bad_member_even_if_the_others_need_a_primary() {
    let primary = "{{ (members | selectattr('name', 'eq', 'z') | first).name }} ";
    let mut bench = Bench::new(&format!("{primary}{SERVERS}"), None);
    assert_eq!(bench.want("a:1 b:bad c:1 z:1").unwrap(), "z a:1 c:1 z:1");
    assert_eq!(bench.blamed(), "b");
}

#[test]
fn a_new_watcher_leaves_out_many_bad_members_or_the_only_backup() {
    let port = |number| if number % 10 == 7 { "bad" } else { "1" };
    let wanted = String::from_iter((0..100).map(|it| format!("n{it}:{} ", port(it))));
    let output = Bench::new(SERVERS, None).want(&wanted).unwrap();
    assert_eq!(output.matches(":1").count(), 90);
    let source = SERVERS.replace(" {%", "{{ ' backup' if m.name == 'b' }} {%");
    assert_eq!(Bench::new(&source, None).want("a:1 b:bad").unwrap(), "a:1");
}

#[test]
fn a_value_that_cannot_be_rendered_costs_only_its_member() {
    let source =
        "{% for m in members %}\n{% set n = m.tags.port | int %}\n{{ m.name * n }}{% endfor %}";
    let by_key = "{% for m in members %}{{ {'1': 'one'}[m.tags.port] }}{% endfor %}";
    assert_eq!(Bench::new(by_key, None).want("a:1 b:2").unwrap(), "one");
    let mut bench = Bench::new(source, None);
    assert_eq!(bench.want("a:2 b:x d:1").unwrap(), "aad");
    assert_eq!(bench.want("a:1 b:x c:20000000 d:y").unwrap(), "a");
}

#[test]
fn a_typo_that_only_a_new_member_reaches_blocks_no_drain() {
    let source =
        "{% for m in members %}{{ m.tags.port | int }}{{ m.nmae if m.name == 'c' }}{% endfor %}";
    let mut bench = Bench::new(source, Some("a:1 d:2"));
    assert_eq!(bench.want("a:1 b:x c:1").unwrap(), "1");
    assert_eq!(bench.blamed(), "b c");
}

#[test]
fn a_known_bad_member_blocks_no_change_of_a_member_that_the_others_need() {
    let needs = |name| {
        format!("{{{{ 'bad' if not members | selectattr('name', 'eq', '{name}') | list }}}}")
    };
    let mut bench = Bench::new(
        &[needs("a"), needs("z"), SERVERS.into()].concat(),
        Some("a:1 b:1 z:1"),
    );
    bench.want("a:1 b:1 c:bad z:1");
    assert_eq!(bench.want("a:1 c:bad z:2").unwrap(), "a:1 z:2");
}

#[test]
fn members_that_were_rejected_together_return_together() {
    let mut bench = Bench::new(SERVERS, Some("a:1 b:1 c:1 d:1"));
    let rejected = list("b:1 c:1 d:1 e:bad").into_iter();
    bench.rejected = Rejected(rejected.map(|it| (it, String::new())).collect());
    assert_eq!(
        bench.want("a:1 b:1 c:1 d:1 e:bad").unwrap(),
        "a:1 b:1 c:1 d:1"
    );
}

#[test]
fn a_rejected_member_that_all_others_now_need_gets_its_turn() {
    let one_primary =
        "{{ 'bad' if members | selectattr('tags.port', 'eq', 'p') | list | length != 1 }}";
    let mut bench = Bench::new(&[one_primary, SERVERS].concat(), Some("a:1 b:p c:1"));
    let rejected = list("d:bad e:p").into_iter();
    bench.rejected = Rejected(rejected.map(|it| (it, String::new())).collect());
    assert_eq!(
        bench.want("a:1 b:1 c:1 d:bad e:p").unwrap(),
        "a:1 b:1 c:1 e:p"
    );
}
