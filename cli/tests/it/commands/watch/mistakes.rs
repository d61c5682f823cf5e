//! Typos in a template, and members with bad tags.

use rustix::process::Signal;

use super::Site;

const PORTS: &str = "{% for m in members %}{{ m.name }}:{{ m.tags.port }} {% endfor %}";
const LIST: &str = "-grace=0 -tag=role=web -template=t.j2 -out=list";

#[test]
fn a_port_that_fails_the_check_blocks_no_drain_even_after_a_restart() {
    let site = Site::new(net!());
    site.folder.write("t.j2", PORTS);
    let [web1, web2, web3] = [1, 2, 3].map(|number| site.web(number));
    let line = format!("{LIST} -check='! grep -q 80800 $SERF_FILE'");
    let watcher = site.watch(&line);
    site.wait_for("list", "web1:8080 web2:8080 web3:8080 ");
    web3.ask(&["tags", "-set", "port=80800"]);
    let warning = "Left out web3: the check has failed";
    watcher.output.wait_for(warning);
    web1.ask(&["tags", "-set", "role=drained"]);
    site.wait_for("list", "web2:8080 ");
    let log = watcher.end_by(Signal::TERM, 0);
    assert_eq!(log.matches(warning).count(), 1, "{log}");

    web2.ask(&["tags", "-set", "port=81"]);
    site.watch(&format!("{line} -once")).end_with(1);
    let watcher = site.watch(&line);
    site.wait_for("list", "web2:81 ");
    watcher
        .output
        .wait_for("Left out web3: the check has failed");
    web3.ask(&["tags", "-set", "port=82"]);
    site.wait_for("list", "web2:81 web3:82 ");

    // Neither does a template that fails the check.
    site.folder.write("t.j2", &format!("80800 {PORTS}"));
    watcher.signal(Signal::HUP);
    watcher
        .output
        .wait_for("Keeping the old template: the check has failed");
    web2.ask(&["tags", "-set", "role=drained"]);
    site.wait_for("list", "web3:82 ");
}

#[test]
fn sighup_refuses_a_template_that_would_leave_out_a_live_member() {
    let site = Site::new(net!());
    site.folder.write("t.j2", PORTS);
    let [web1, web2] = [1, 2].map(|number| site.web(number));
    let watcher = site.watch(LIST);
    web1.ask(&["tags", "-set", "zone=a", "-set", "port=81"]);
    site.wait_for("list", "web1:81 web2:8080 ");
    site.folder.write("t.j2", &PORTS.replace("port", "zone"));
    watcher.signal(Signal::HUP);
    watcher
        .output
        .wait_for("Keeping the old template: it would leave out web2: t.j2:1");
    web2.ask(&["tags", "-set", "zone=b", "-set", "port=82"]);
    site.wait_for("list", "web1:81 web2:82 ");
    watcher.signal(Signal::HUP);
    site.wait_for("list", "web1:a web2:b ");
    let typo = "members | selectattr('tags.zoen', 'eq', 'a')";
    site.folder.write("t.j2", &PORTS.replace("members", typo));
    watcher.signal(Signal::HUP);
    watcher
        .output
        .wait_for("Keeping the old template: it would not print web1");
}

#[test]
fn a_hidden_tag_and_a_member_that_is_left_out_are_logged_once() {
    let site = Site::new(net!());
    site.folder.write("t.j2", PORTS);
    let [web1, web2] = [1, 2].map(|number| site.web(number));
    let watcher = site.watch(LIST);
    site.wait_for("list", "web1:8080 web2:8080 ");
    web2.ask(&["tags", "-set", "port=80,443"]);

    site.wait_for("list", "web1:8080 ");
    web1.ask(&["tags", "-set", "port=81"]);
    site.wait_for("list", "web1:81 ");
    let log = watcher.end_by(Signal::TERM, 0);
    for line in ["Hiding a tag of web2: port is", "Left out web2: t.j2:1"] {
        assert_eq!(log.matches(line).count(), 1, "{log}");
    }
}

#[test]
fn the_file_stays_while_most_members_would_be_left_out() {
    let site = Site::new(net!());
    let servers = [1, 2, 3].map(|number| site.web(number));
    site.folder.write("list", "web1 web2 web3");
    site.folder.write("t.j2", &PORTS.replace("port", "zone"));
    servers[0].ask(&["tags", "-set", "zone=a"]);
    let watcher = site.watch(&format!("{LIST} -passing=a -passing=b"));
    watcher.output.wait_for("only the last -passing counts");
    watcher.output.wait_for("more than half of the members");
    assert_eq!(site.read("list"), "web1 web2 web3");
    servers[1].ask(&["tags", "-set", "zone=b"]);
    site.wait_for("list", "web1:a web2:b ");
    servers[1].ask(&["tags", "-delete", "zone"]);
    watcher.output.wait_until("a second refusal", |log| {
        log.rsplit("Wrote list")
            .next()
            .is_some_and(|it| it.contains("more than half"))
    });
    assert_eq!(site.read("list"), "web1:a web2:b ");
}

#[test]
fn sighup_accepts_a_template_for_a_renamed_tag() {
    let site = Site::new(net!());
    site.folder.write("t.j2", PORTS);
    let web1 = site.web(1);
    let watcher = site.watch(LIST);
    site.wait_for("list", "web1:8080 ");
    web1.ask(&["tags", "-delete", "port", "-set", "http=81"]);
    watcher.output.wait_for("Left out web1");
    site.folder.write("t.j2", &PORTS.replace("port", "http"));
    watcher.signal(Signal::HUP);
    site.wait_for("list", "web1:81 ");
}

#[test]
fn a_long_chain_is_rendered_or_refused() {
    let site = Site::new(net!());
    let _web1 = site.web(1);
    for (start, link, end) in [
        ("{% if 0 %}", "{% elif 0 %}", "{% endif %}"),
        ("{{ 1", "|e", "}}"),
    ] {
        for (links, code) in [(24_990, 0), (80_000, 1)] {
            site.folder
                .write("t.j2", &format!("{start}{}{end}", link.repeat(links)));
            site.watch(&format!("{LIST} -once")).end_with(code);
        }
    }
}
