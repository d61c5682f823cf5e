//! HAProxy in front of an agent.

use std::process::Command;

use villein_testing::installed;

use crate::support::process::{Program, UP};
use crate::support::surroundings::Host;

#[test]
fn haproxy_keeps_a_healthy_agent_whatever_its_check_sends() {
    let Some(program) = installed("haproxy") else {
        return;
    };
    let Some(host) = Host::new("true") else {
        return;
    };
    let agent = host.agent(
        &Program::Ours,
        &[
            "-bind=127.0.1.1",
            "-rpc-addr=off",
            "-metrics-addr=127.0.1.1:7374",
        ],
    );
    agent.output.wait_for(UP);
    // Without a method, HAProxy sends OPTIONS.
    let checks = ["", "HEAD", "GET"].map(|method| {
        format!("backend check{method}\n mode http\n option httpchk {method} /readyz\n server n1 127.0.1.1:7374 check inter 200ms\n")
    });
    let config = format!(
        "global\n log stdout format raw daemon\ndefaults\n log global\n option log-health-checks\n \
         timeout connect 1s\n timeout client 1s\n timeout server 1s\nfrontend front\n mode http\n bind 127.0.1.2:80\n \
         default_backend check\n{}",
        checks.concat()
    );
    let mut haproxy = Command::new(program);
    haproxy.args(["-db", "-f", &host.folder.write("haproxy.cfg", &config)]);
    let haproxy = host.spawn(haproxy);
    for check in ["check", "checkHEAD", "checkGET"] {
        haproxy.output.wait_for(&format!(
            "Health check for server {check}/n1 succeeded, reason: Layer7 check passed, code: 200"
        ));
    }
    assert!(
        !haproxy.output.text().contains("failed"),
        "{}",
        haproxy.output.text()
    );
}
