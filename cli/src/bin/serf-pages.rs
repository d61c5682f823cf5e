//! Writes the manual pages and shell completions: `serf-pages DIRECTORY`. The directory is
//! `/usr/share` in a package.

use std::error::Error;
use std::fs;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    let directory = PathBuf::from(
        std::env::args_os()
            .nth(1)
            .ok_or("the directory is missing")?,
    );
    for villein_cli::Page { path, content } in villein_cli::pages() {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().ok_or("a page without a directory")?)?;
        fs::write(path, content)?;
    }
    Ok(())
}
