//! A path that names an endless file.

use crate::support::serf::serf;

#[test]
fn an_endless_file_is_refused_with_its_limit() {
    for line in [
        "agent -check -config-file=/dev/zero",
        "agent -check -bind=127.0.0.1 -tags-file=/dev/zero",
        "agent -check -bind=127.0.0.1 -keyring-file=/dev/zero",
        "agent -bind=127.0.0.1:0 -rpc-addr=127.0.0.1:0 -snapshot=/dev/zero",
        "xray -keyring-file=/dev/zero 127.0.0.1:1",
        "xray -as=metallb -secret-file=/dev/zero 127.0.0.1:1",
    ] {
        let run = serf(&Vec::from_iter(line.split(' ')));
        let output = run.stdout + &run.stderr;
        let wanted = "/dev/zero: the file exceeds the limit of";
        assert!(
            run.code != Some(0) && output.contains(wanted),
            "{line}: {output}"
        );
    }
}
