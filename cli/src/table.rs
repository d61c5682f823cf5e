//! Formats tables: columns are padded with blanks and two blanks apart.

use villein::internal::os::console::escape_line;

/// Formats rows as columns. Cells are trimmed and their control characters escaped. The last column
/// of a row is not padded, and the whole text is trimmed.
///
/// Cells are bytes because names may be invalid UTF-8. Each invalid byte counts as one column.
pub(crate) fn columns(rows: &[Vec<Vec<u8>>]) -> Vec<u8> {
    let shown = |cell: &[u8]| escape_line(cell.trim_ascii());
    let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
    for (column, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
        widths[column] = widths[column].max(width(&shown(cell)));
    }
    let mut lines = Vec::new();
    for row in rows {
        for (column, cell) in row.iter().enumerate() {
            let cell = &shown(cell);
            lines.extend_from_slice(cell);
            if column + 1 < row.len() {
                lines.resize(lines.len() + widths[column] - width(cell) + 2, b' ');
            }
        }
        lines.push(b'\n');
    }
    lines.trim_ascii().to_vec()
}

/// Returns the width in characters, not bytes, as HashiCorp's Serf does.
fn width(cell: &[u8]) -> usize {
    cell.utf8_chunks()
        .map(|chunk| chunk.valid().chars().count() + chunk.invalid().len())
        .sum()
}

/// Breaks a text at its spaces, so that its lines fit unless a single word is too long.
pub(crate) fn wrap(text: &str, columns: usize) -> String {
    let width = console::measure_text_width;
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if width(line) + width(word) < columns => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn laid_out(rows: &[&[&str]]) -> String {
        let rows: Vec<Vec<Vec<u8>>> = rows
            .iter()
            .map(|row| row.iter().map(|cell| cell.as_bytes().to_vec()).collect())
            .collect();
        String::from_utf8(columns(&rows)).unwrap()
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        assert_eq!(
            laid_out(&[&["a", "bb", "c"], &["aaa", "b", "c"]]),
            "a    bb  c\naaa  b   c"
        );
        assert_eq!(laid_out(&[&["é", "x"], &["ab", "x"]]), "é   x\nab  x");
    }

    #[test]
    fn an_empty_last_cell_leaves_blanks_in_all_rows_but_the_last() {
        assert_eq!(
            laid_out(&[&["a", "failed", ""], &["b", "alive", ""]]),
            "a  failed  \nb  alive"
        );
    }

    #[test]
    fn cells_are_trimmed_and_a_bar_is_an_ordinary_character() {
        assert_eq!(laid_out(&[&[" a|b ", "x"], &["c", "y"]]), "a|b  x\nc    y");
        assert_eq!(laid_out(&[]), "");
    }

    #[test]
    fn a_cell_cannot_end_its_row() {
        assert_eq!(
            laid_out(&[&["a\nb", "\x1b[2J"], &["c", "x"]]),
            "a\\nb  \\x1b[2J\nc     x"
        );
    }

    #[cfg_attr(windows, ignore = "invalid bytes are escaped")]
    #[test]
    fn bytes_that_are_no_text_count_one_column_each() {
        let rows = vec![
            vec![b"\xff\xfe".to_vec(), b"x".to_vec()],
            vec![b"abc".to_vec(), b"y".to_vec()],
        ];
        assert_eq!(columns(&rows), b"\xff\xfe   x\nabc  y");
    }

    #[test]
    fn a_text_is_wrapped_at_spaces() {
        assert_eq!(
            wrap("no agent. Trying again", 9),
            "no agent.\nTrying\nagain"
        );
    }
}
