//! The paths of `agent_config` in a scenario's text, which need not be a valid scenario.

use std::path::{Component, Path, PathBuf};

use toml_edit::{DocumentMut, Item, Value};

/// Returns the paths as they are written.
pub fn list(text: &str) -> Vec<String> {
    let mut paths = Vec::new();
    visit(&mut text.parse().unwrap_or_default(), &mut |path| {
        paths.extend(path.as_str().map(str::to_owned))
    });
    paths
}

/// Makes the relative paths of `file` work in the file `out`. Without that, they become absolute.
pub(crate) fn relocate(document: &mut DocumentMut, file: &Path, out: Option<&Path>) {
    let moved = |path: &str| {
        if Path::new(path).is_absolute() {
            return None;
        }
        relative_to(&file.with_file_name(path), out)
    };
    visit(document, &mut |value| {
        if let Some(path) = value.as_str().and_then(moved) {
            let decor = value.decor().clone();
            *value = path.display().to_string().into();
            *value.decor_mut() = decor;
        }
    });
}

/// Returns a path as the scenario `out` has to write it, or without one, as an absolute path. Returns
/// `None` if its directory does not exist.
pub fn relative_to(path: &Path, out: Option<&Path>) -> Option<PathBuf> {
    let folder = |file: &Path| file.with_file_name(".").canonicalize().ok();
    let base = out.and_then(folder).unwrap_or_default();
    if !path.exists() && folder(path).is_none() {
        return None;
    }
    // A link may be one that a deployment switches, so it stays unless it leads towards the scenario.
    let mut typed = PathBuf::new();
    for part in std::path::absolute(path).ok()?.components() {
        typed.push(part);
        match typed.canonicalize() {
            Ok(real) if part == Component::ParentDir || base.starts_with(&real) => typed = real,
            Ok(_) | Err(_) => {}
        }
    }
    let path = typed;
    if path == base {
        return Some(".".into());
    }
    let relative = base.ancestors().enumerate().find_map(|(ups, common)| {
        Some(PathBuf::from("../".repeat(ups)).join(path.strip_prefix(common).ok()?))
    });
    Some(relative.unwrap_or(path))
}

fn visit(document: &mut DocumentMut, each: &mut dyn FnMut(&mut Value)) {
    let mut section = |item: &mut Item| {
        match item
            .as_table_like_mut()?
            .get_mut("agent_config")?
            .as_value_mut()?
        {
            Value::Array(paths) => paths.iter_mut().for_each(&mut *each),
            path => each(path),
        }
        Some(())
    };
    document.get_mut("cluster").and_then(&mut section);
    let mut index = 0;
    while let Some(node) = document.get_mut("node").and_then(|it| it.get_mut(index)) {
        section(node);
        index += 1;
    }
}
