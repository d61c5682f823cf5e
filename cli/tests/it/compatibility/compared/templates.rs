//! What `serf watch` installs for each template after each edit of tags: while it runs, and with
//! `-once` and an existing file.
//!
//! A watcher that ignores an edit looks like one that has not seen it yet. So every template also
//! prints the tag `step` of the watcher's own agent, which changes after each edit.

use villein_testing::{Folder, poll, side_by_side};

use super::differences::{Observations, compare_releases};
use crate::support::process::{Agent, Net, Process, Program, wait_for_members};

/// The name of each template, the members that it loops over, and what it prints after their names.
const TEMPLATES: [(&str, &str, &str); 13] = [
    ("plain", "members", ":{{ m.tags.port }}"),
    ("number", "members", ":{{ m.tags.port | int }}"),
    (
        "computed key",
        "members",
        "{% set key = 'port' %}:{{ m.tags[key] }}",
    ),
    ("split", "members", ":{{ (m.tags.port | split('/'))[0] }}"),
    ("table", "members", ":{{ {'80': 'http'}[m.tags.port] }}"),
    ("default", "members", ":{{ m.tags.port | default(1) }}"),
    ("raw", "members", ":{{ m.raw_tags.port | length }}"),
    ("suffix", "members", "{{ '+' if m.tags.role == 'web' }}"),
    (
        "role",
        "members if m.tags.role == 'web'",
        ":{{ m.tags.port }}",
    ),
    (
        "printed role",
        "members if m.tags.role == 'web'",
        ":{{ m.tags.role }}",
    ),
    ("other role", "members if m.tags.role != 'db'", ""),
    (
        "selectattr",
        "members | selectattr('tags.role', 'eq', 'web')",
        "",
    ),
    ("leader", "members if m.tags.leader == 'true'", ""),
];

/// The name of each edit, and the flags of `serf tags` for n1, n2 and so on.
const EDITS: [(&str, &[&str]); 11] = [
    ("new port", &["-set port=81"]),
    ("invalid port", &["-set port=x"]),
    ("empty port", &["-set port="]),
    ("two ports", &["-set port=80,443"]),
    ("no port", &["-delete port"]),
    ("no port and a state", &["-delete port -set state=draining"]),
    ("new role", &["-set role=db"]),
    ("empty role", &["-set role="]),
    ("two roles", &["-set role=db,cache"]),
    ("no role", &["-delete role"]),
    ("new leader", &["-delete leader", "-set leader=true"]),
];

/// The flags that give n1, n2 and n3 the tags from which every edit starts.
const RESET: [&str; 3] = [
    "-set role=web -set port=80 -set leader=true -delete state",
    "-set role=web -set port=80 -delete leader",
    "-set role=web -set port=80",
];

const STEP: &str = "step {{ members[-1].tags.step }}";

struct Site<'a> {
    program: &'a Program,
    folder: Folder,
    servers: [Agent; 3],
    /// The agent of the watchers. It has every tag, so that no template leaves it out.
    local: Agent,
    step: usize,
}

impl<'a> Site<'a> {
    fn new(program: &'a Program) -> Self {
        let net = Net::new().expect("the host has 127.0.0.0/8");
        let start = |host, flags: &[&str]| {
            let flags = [&["-profile=lan", "-tag=role=web", "-tag=port=80"], flags].concat();
            Agent::start_program(program.clone(), net, host, &format!("n{host}"), &flags)
        };
        let local = start(4, &["-tag=leader=false", "-tag=step=0"]);
        let servers = [1, 2, 3].map(|host| start(host, &["-join", &local.ip]));
        wait_for_members(&servers, "n1 alive, n2 alive, n3 alive, n4 alive");
        let folder = Folder::new();
        for (name, members, entry) in TEMPLATES {
            let source =
                format!("{{% for m in {members} %}}{{{{ m.name }}}}{entry} {{% endfor %}}{STEP}");
            folder.write(&format!("{name}.j2"), &source);
        }
        Self {
            program,
            folder,
            servers,
            local,
            step: 0,
        }
    }

    /// Starts a watcher whose file `out` has this content.
    fn watch(&self, template: &str, out: &str, content: &str, flags: &[&str]) -> Process {
        let log = std::fs::File::create(self.folder.path(&format!("{out}.log")));
        let mut command = self.program.command(&["watch", "-grace=0"]);
        command
            .args(["-rpc-addr", &self.local.rpc_addr])
            .args(["-template", &self.folder.path(&format!("{template}.j2"))])
            .args(["-out", &self.folder.write(out, content)])
            .args(flags)
            .stderr(log.expect("a file"));
        Process::spawn(&mut command)
    }

    /// Changes tags, and returns the file of each running watcher once that has seen the change.
    fn edit(&mut self, lines: &[&str]) -> [String; TEMPLATES.len()] {
        side_by_side(self.servers.iter().zip(lines), |(server, line)| {
            let run = server.run(&Vec::from_iter(["tags"].into_iter().chain(line.split(' '))));
            assert_eq!(run.code, Some(0), "{run}");
            let entry = |agent: &Agent| agent.ask(&["members", "-name", &server.name]);
            let wanted = entry(server);
            self.local.wait_until(&wanted, entry, |it| *it == wanted);
        });
        self.step += 1;
        self.local
            .ask(&["tags", "-set", &format!("step={}", self.step)]);
        let end = format!("step {}", self.step);
        TEMPLATES.map(|(name, ..)| {
            let file = poll(|| self.folder.read(name), |it| it.ends_with(&end));
            file.unwrap_or_else(|file| {
                let log = self.folder.read(&format!("{name}.log"));
                panic!("after {lines:?}, the template '{name}' stays at {file:?}:\n{log}")
            })
        })
    }
}

fn entries(file: &str) -> &str {
    file.rsplit_once("step").expect("a step").0.trim()
}

fn observe(program: &Program) -> Observations {
    let mut site = Site::new(program);
    let _watchers = TEMPLATES.map(|(name, ..)| site.watch(name, name, "", &[]));
    let mut observed = Observations::new();
    for (edit, lines) in EDITS {
        let before = site.edit(&RESET);
        let after = site.edit(lines);
        for (index, (template, ..)) in TEMPLATES.into_iter().enumerate() {
            observed.insert(
                format!("watch: {template}, {edit}"),
                entries(&after[index]).to_owned(),
            );
            let (code, _) = site
                .watch(template, "once", &before[index], &["-once"])
                .end();
            let file = site.folder.read("once");
            observed.insert(
                format!("watch -once: {template}, {edit}"),
                format!("exit {code:?}: {}", entries(&file)),
            );
        }
    }
    observed
}

/// `packaging/test-upgrade` runs it.
#[test]
#[ignore = "needs VILLEIN_BEFORE: the path of the binary of an earlier release"]
fn templates_behave_as_in_an_earlier_release() {
    let [_, now] = compare_releases(observe);
    // Watchers that change nothing would compare as equal too.
    let changed = "n1:81 n2:80 n3:80 n4:80";
    assert_eq!(now["watch: plain, new port"], changed);
    assert_eq!(
        now["watch -once: plain, new port"],
        format!("exit Some(0): {changed}")
    );
}
