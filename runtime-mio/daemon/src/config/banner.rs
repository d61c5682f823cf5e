//! The summary that an agent prints after it has started.

use super::plan::StartPlan;
use crate::config::CheckedSettings;

/// Returns the lines below `==> Serf agent running!`, without a final newline.
///
/// Upstream aligns all labels to the right except that of the advertised address. Scripts read
/// these lines, so this is kept.
pub(crate) fn banner(settings: &CheckedSettings, plan: &StartPlan) -> String {
    let line = |label: &str, value: &str| format!("    {label:>27}: {value}\n");
    let is_encrypted = settings.encrypt_key.is_some() || !settings.keyring_file.is_empty();
    let quoted = |value: &str| format!("'{value}'");
    let mut text = String::new();
    text.push_str(&line(
        "Node name",
        &quoted(&String::from_utf8_lossy(&settings.node_name)),
    ));
    text.push_str(&line("Bind addr", &quoted(&plan.bind.to_string())));
    if let Some(advertise) = plan.advertise {
        text.push_str(&format!("    Advertise addr: '{advertise}'\n"));
    }
    text.push_str(&line("RPC addr", &quoted(&settings.rpc_addr)));
    text.push_str(&line("Encrypted", &is_encrypted.to_string()));
    text.push_str(&line(
        "Snapshot",
        &(!settings.snapshot_path.is_empty()).to_string(),
    ));
    text.push_str(&line("Profile", &settings.profile.to_string()));
    text.push_str(&line(
        "Message Compression Enabled",
        &settings.enable_compression.to_string(),
    ));
    if !settings.discover.is_empty() {
        text.push_str(&line("mDNS cluster", &settings.discover));
    }
    text.truncate(text.trim_end().len());
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::plan;
    use crate::config::tests::config_of;

    fn shown(line: &str) -> String {
        let config = config_of(line);
        banner(&config.checked, &plan(&config).unwrap())
    }

    #[test]
    fn a_plain_agent_shows_seven_lines() {
        let line = "-node t1 -bind 127.0.0.21 -rpc-addr 127.0.0.21:7373";
        insta::assert_snapshot!("banner_plain", shown(line));
    }

    #[test]
    fn options_show_in_the_banner() {
        let line = "-node t1 -bind 127.0.0.21 -rpc-addr 127.0.0.21:7373 -advertise 127.0.0.25:7000 \
                    -disable-compression -profile local -discover mycluster -encrypt HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=";
        insta::assert_snapshot!("banner_options", shown(line));
    }

    #[test]
    fn files_show_in_the_banner() {
        let text = shown("-node t1 -bind 127.0.0.21 -snapshot s -keyring-file k");
        assert!(
            text.contains("Encrypted: true\n") && text.contains("Snapshot: true\n"),
            "{text}"
        );
    }
}
