//! Explains the flags of `serf agent` to somebody who has passed them to `sim init`.

use villein_daemon::config::Setting;

/// Returns the advice for a command line with such flags. It shows no value, which may be a secret.
pub(crate) fn advice(words: &[String]) -> Option<String> {
    // That is a misspelt `--nodes`, which the usual error suggests.
    let parts = Vec::from_iter(words.iter().flat_map(|word| word.split('=')));
    let is_count = |pair: &[&str]| pair[0] == "--node" && pair[1].parse::<u32>().is_ok();
    if parts.windows(2).any(is_count) {
        return None;
    }
    let mut lines = Vec::new();
    for word in words.iter().filter(|word| word.starts_with('-')) {
        let name = word.trim_start_matches('-').split('=').next()?;
        let is_named = |setting: &Setting| !name.is_empty() && setting.flag_name() == name;
        let line = match Setting::all().find(is_named) {
            Some(setting) => format!("  -{name} is the key \"{}\"", setting.path()),
            None if matches!(name, "config-file" | "config-dir") => {
                format!("  -{name}: name that path without a flag")
            }
            None => continue,
        };
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    (!lines.is_empty()).then(|| {
        format!(
            "sim init reads the agent's settings from JSON files, not from its flags:\n{}\n\
             Write the settings into a file such as agent.json, and run: sim init agent.json\n",
            lines.join("\n")
        )
    })
}
