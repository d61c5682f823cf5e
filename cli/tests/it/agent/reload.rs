//! What a reload says about the next start, compared with that start.

use rustix::process::Signal;
use serde_json::{Value, json};
use villein_daemon::config::{Mark, Setting, Settings, Slot};
use villein_testing::{is_running, poll};

use crate::support::process::Process;
use crate::support::serf::command;
use crate::support::surroundings::Host;

/// Returns values of a setting's type that are likely to be invalid.
fn odd_values(setting: &Setting) -> Vec<Value> {
    match Settings::default().slot(setting) {
        Slot::Text(_) | Slot::Bytes(_) => vec![json!("["), json!("[".repeat(600))],
        Slot::File(_) => vec![json!("/dev/null/x"), json!("/dev/null")],
        Slot::Switch(_) | Slot::Toggle(_) => vec![json!(true), json!(false)],
        Slot::Integer(_) | Slot::Positive(_) => vec![json!(-1), json!(2_000_000_000)],
        Slot::Duration(_) => vec![json!("1ns"), json!("99999h")],
        Slot::List(_) => vec![json!(["[=x:y:z"])],
        Slot::Tags(_) => vec![json!({ "a": "x".repeat(600) })],
    }
}

fn keeps_running(agent: &Process) -> bool {
    let is_up = || agent.output.text().contains("Log data will now stream");
    poll(
        || is_up() || !is_running(&agent.id().to_string()),
        |is_decided| *is_decided,
    )
    .expect("it starts or ends");
    is_up()
}

#[test]
fn a_reload_advises_no_restart_without_saying_that_it_would_fail() {
    let Some(host) = Host::new("true") else {
        return;
    };
    let valid = json!({ "node_name": "n1", "bind": "127.0.0.1:0", "rpc_addr": "off" });
    let path = host.folder.write("c.json", &valid.to_string());
    let start = || host.spawn(command(&["agent", "-config-file", &path]));
    let agent = start();
    assert!(keeps_running(&agent));
    let (mut warned, mut wrong) = (Vec::new(), Vec::new());
    for setting in Setting::all() {
        for value in odd_values(&setting) {
            let mut file = valid.clone();
            match setting.object() {
                "" => file[setting.name()] = value,
                object => file[object][setting.name()] = value,
            }
            host.folder.write("c.json", &file.to_string());
            let from = agent.output.text().len();
            agent.signal(Signal::HUP);
            agent.output.wait_until("the reload", |text| {
                text[from..].contains("Configuration reloaded")
                    || text[from..].contains("Failed to reload")
            });
            let said = agent.output.text().split_off(from);
            // On an overloaded host, the agent may say that it could not check.
            if !said.contains("restart the agent") || said.contains("not checked in time") {
                continue;
            }
            assert!(!setting.is(Mark::Reloaded), "{said}");
            let has_warned = said.contains("The next start would fail");
            warned.extend(has_warned.then_some(setting.key));
            let next = start();
            if keeps_running(&next) == has_warned {
                wrong.push(format!("{file}\n{said}{}", next.output.text()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for key in ["metrics_addr", "encrypt_key", "stop_timeout", "bind"] {
        assert!(warned.contains(&key), "{key} is not in {warned:?}");
    }
}

#[test]
fn a_silent_name_server_does_not_hold_up_a_reload() {
    let Some(host) = Host::new("true") else {
        return;
    };
    // The agent has that port, and answers no query.
    let resolver = "nameserver 127.0.0.53\noptions timeout:30 attempts:5\n";
    host.replace("/etc/resolv.conf", resolver);
    let mut file = json!({ "node_name": "n1", "bind": "127.0.0.53:53", "rpc_addr": "off" });
    let path = host.folder.write("c.json", &file.to_string());
    let agent = host.spawn(command(&["agent", "-config-file", &path]));
    assert!(keeps_running(&agent));
    file["advertise"] = json!("n1.service.test");
    file["tags"] = json!({ "drain": "true" });
    host.folder.write("c.json", &file.to_string());
    agent.signal(Signal::HUP);
    agent
        .output
        .wait_for("Configuration reloaded, changed: tags");
    let said = agent.output.text();
    assert!(said.contains("The next start was not checked"), "{said}");
}
