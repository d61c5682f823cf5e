//! The templates of the manual, and a real HAProxy.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use rustix::process::Signal;
use villein_testing::{PATIENCE, installed, wait_until};

use super::Site;
use crate::support::process::Process;

/// Returns the guide's blocks in this language.
fn blocks<const N: usize>(language: &str) -> [&'static str; N] {
    let page = include_str!("../../../../../docs/operators/load-balancer.md");
    let fence = format!("```{language}\n");
    let blocks = page.split(&fence).skip(1);
    let templates = Vec::from_iter(blocks.filter_map(|block| block.split("```").next()));
    templates.try_into().expect("the guide has N blocks")
}

/// Returns the templates for HAProxy, nginx, a hosts file and Prometheus.
fn templates() -> [&'static str; 4] {
    blocks("jinja")
}

#[test]
fn the_templates_of_the_manual_render() {
    let site = Site::new(net!());
    let [web1, web2] = [1, 2].map(|number| site.web(number));
    let [haproxy, nginx, hosts, prometheus] = templates().map(|template| {
        site.folder.write("t.j2", template);
        site.watch("-once -grace=0 -template=t.j2 -out=out")
            .end_with(0);
        site.read("out")
    });
    let (one, two) = (&web1.ip, &web2.ip);
    assert!(haproxy.ends_with(&format!(
        "{one}:8080 check\n    server web2 {two}:8080 check\n"
    )));
    assert!(nginx.contains(&format!("    server {two}:8080; # web2\n}}\n")));
    assert!(hosts.ends_with(&format!("\n{one} web1.serf\n{two} web2.serf\n")));
    let targets: serde_json::Value = serde_json::from_str(&prometheus).expect("JSON");
    assert_eq!(targets[2]["targets"][0], format!("{two}:9100"));
    assert_eq!(targets[2]["labels"]["role"], "web");
}

/// Answers every request with its own address, until the tests end.
fn serve(ip: &str) {
    let listener = TcpListener::bind((ip, 8080)).expect("a free port");
    let response = format!("HTTP/1.0 200 OK\r\n\r\n{ip}");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            _ = lines.find(String::is_empty);
            _ = stream.write_all(response.as_bytes());
        }
    });
}

fn get(ip: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((ip, 8000))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map(|_| response)
}

#[test]
fn haproxy_loses_no_request_while_agents_restart_and_gossip_is_blocked() {
    let Some(haproxy) = installed("haproxy") else {
        return;
    };
    let site = Site::new(net!());
    let servers = [1, 2].map(|number| site.web(number));
    servers.iter().for_each(|server| serve(&server.ip));
    let ip = site.lb.ip.clone();
    let [frontend] = blocks("haproxy");
    let template = frontend.replace(":80\n", &format!("{ip}:8000\n")) + templates()[0];
    let defaults =
        "defaults\n mode http\n timeout connect 90s\n timeout client 90s\n timeout server 90s\n";
    site.folder.write("t.j2", &format!("{defaults}{template}"));
    let check = format!("-check='{} -c -f $SERF_FILE'", haproxy.display());
    let watcher = site.watch(&format!(
        "-grace=90s -tag=role=web -template=t.j2 -out=web.cfg {check}"
    ));
    watcher.output.wait_for("Wrote web.cfg");
    let config = site.folder.path("web.cfg");
    let _haproxy = Process::spawn(Command::new(haproxy).args(["-db", "-f", &config]));
    wait_until(|| get(&ip).is_ok());

    let is_over = Arc::new(AtomicBool::new(false));
    let must_stop = Arc::clone(&is_over);
    let client = thread::spawn(move || {
        while !must_stop.load(Ordering::Relaxed) {
            let response = get(&ip).expect("a response");
            assert!(response.contains(" 200 OK"), "{response}");
            thread::park_timeout(Duration::from_millis(50));
        }
    });
    for server in servers {
        server.process.end_by(Signal::INT, 0);
    }
    watcher.output.wait_for("Holding until witnesses answer");
    let servers = [1, 2].map(|number| site.web(number));
    for server in &servers {
        server.process.signal(Signal::STOP);
    }
    site.lb
        .wait_for_members("lb alive, web1 failed, web2 failed");
    let site = site.restart_lb();
    let is_back = |log: &str| log.matches("Connected to the agent").count() == 2;
    watcher.output.wait_until("a second connection", is_back);
    for server in &servers {
        server.process.signal(Signal::CONT);
        site.lb.ask(&["join", &server.ip]);
    }
    let _web3 = site.web(3);
    watcher
        .output
        .wait_until("a new file", |log| log.matches("Wrote").count() >= 2);
    assert_eq!(site.read("web.cfg").matches("server web").count(), 3);
    is_over.store(true, Ordering::Relaxed);
    client.join().expect("no request has failed");
    let log = watcher.end_by(Signal::TERM, 0);
    assert_eq!(log.matches("Wrote").count(), 2, "{log}");
}
