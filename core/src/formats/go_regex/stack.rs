//! The parser's stack, with Go's operators and limits.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::PROGRAM_BYTES_MAX;
use super::error::ErrorCode;
use super::escape::Rune;
use super::parser::Flags;
use super::program::{Look, Tree};
use super::ranges::{Ranges, merged};
use super::unicode::{Case, Tables};

/// Maximum nesting depth in Go. (maxHeight)
const HEIGHT_MAX: usize = 1000;

/// Maximum product of nested repetition counts.
const COPIES_MAX: u32 = 1000;

/// Maximum number of ranges in the classes of one pattern. Each takes 8 bytes.
const RANGES_MAX: usize = PROGRAM_BYTES_MAX / 8;

/// The parsed parts of the pattern that are not combined yet.
#[derive(Default)]
pub(super) struct Stack {
    entries: Vec<StackEntry>,
    ranges: usize,
    /// The classes in finished parts. Trees refer to them by number.
    classes: Vec<Ranges>,
    pub(super) tables: Tables,
}

enum StackEntry {
    Piece(Piece),
    /// An open parenthesis, and the flags outside it. They apply again after it is closed.
    LeftParen(Group, Flags),
    VerticalBar,
}

/// The kind of a group.
pub(super) enum Group {
    Capturing,
    Plain,
}

/// A complete part of the pattern.
struct Piece {
    form: Form,
    /// Nesting depth as Go counts it: a capturing group is a level.
    height: usize,
    /// The largest product of nested repetition counts.
    copies: u32,
}

enum Form {
    Literal(Vec<Rune>, Case),
    /// The ranges of several classes, in any order.
    Class(Vec<(Rune, Rune)>),
    Concat(VecDeque<Tree>),
    Alternate(VecDeque<Tree>),
    Other(Tree),
}

/// The way in which pieces are combined.
#[derive(Clone, Copy)]
enum Join {
    Concat,
    Alternate,
}

impl Piece {
    fn leaf(form: Form) -> Self {
        Self {
            form,
            height: 1,
            copies: 1,
        }
    }

    /// Returns `true` if the piece is a single character or a class, so that it can be merged with
    /// another into one class.
    fn is_class(&self) -> bool {
        match &self.form {
            Form::Literal(runes, _) => runes.len() == 1,
            Form::Class(_) => true,
            Form::Concat(_) | Form::Alternate(_) | Form::Other(_) => false,
        }
    }

    fn into_ranges(self, tables: &mut Tables) -> Vec<(Rune, Rune)> {
        match self.form {
            Form::Literal(runes, case) => {
                let plain = merged(runes.into_iter().map(|rune| (rune, rune)).collect());
                match case {
                    Case::Sensitive => plain,
                    Case::Folded => tables.fold(&plain),
                }
            }
            Form::Class(ranges) => ranges,
            Form::Concat(_) | Form::Alternate(_) | Form::Other(_) => Vec::new(),
        }
    }
}

impl Stack {
    pub(super) fn push_literal(&mut self, rune: Rune, case: Case) -> Result<(), ErrorCode> {
        self.push(Piece::leaf(Form::Literal(Vec::from([rune]), case)))
    }

    pub(super) fn push_class(&mut self, found: Ranges) -> Result<(), ErrorCode> {
        self.ranges = self.ranges.saturating_add(found.len());
        if let [(start, end)] = *found
            && start == end
        {
            return self.push_literal(start, Case::Sensitive);
        }
        self.push(Piece::leaf(Form::Class(found)))
    }

    pub(super) fn push_look(&mut self, look: Look) -> Result<(), ErrorCode> {
        self.push(Piece::leaf(Form::Other(Tree::Look(look))))
    }

    pub(super) fn open(&mut self, group: Group, outside: Flags) {
        self.join_literals();
        self.entries.push(StackEntry::LeftParen(group, outside));
    }

    /// Closes the innermost group. Returns `None` if no group is open.
    pub(super) fn close(&mut self) -> Result<Option<Flags>, ErrorCode> {
        let inner = self.finish_alternation()?;
        let Some(StackEntry::LeftParen(group, outside)) = self.entries.pop() else {
            return Ok(None);
        };
        let piece = match group {
            // Captures are never read, so the group only contributes its height.
            Group::Capturing => Piece {
                form: Form::Other(self.tree(inner.form)),
                height: inner.height.saturating_add(1),
                copies: inner.copies,
            },
            Group::Plain => inner,
        };
        self.push(piece)?;
        Ok(Some(outside))
    }

    /// Ends one branch of an alternation and begins the next.
    pub(super) fn vertical_bar(&mut self) -> Result<(), ErrorCode> {
        let branch = self.finish_concat()?;
        self.add_branch(branch);
        Ok(())
    }

    /// Completes the pattern. Returns its tree and its classes, or `None` if a group is still open.
    pub(super) fn finish(mut self) -> Result<Option<(Tree, Vec<Ranges>)>, ErrorCode> {
        let whole = self.finish_alternation()?;
        if !self.entries.is_empty() {
            return Ok(None);
        }
        let tree = self.tree(whole.form);
        Ok(Some((tree, self.classes)))
    }

    /// Converts a part that is not merged with others any more.
    fn tree(&mut self, form: Form) -> Tree {
        match form {
            Form::Literal(runes, Case::Sensitive) => Tree::Literal(runes),
            Form::Literal(runes, Case::Folded) => {
                let folded = |rune: Rune| {
                    let ranges = self.tables.fold(&Vec::from([(rune, rune)]));
                    self.class(ranges)
                };
                Tree::Concat(runes.into_iter().map(folded).collect())
            }
            Form::Class(ranges) => self.class(merged(ranges)),
            Form::Concat(parts) => Tree::Concat(parts),
            Form::Alternate(branches) => Tree::Alternate(branches),
            Form::Other(tree) => tree,
        }
    }

    fn class(&mut self, ranges: Ranges) -> Tree {
        self.classes.push(ranges);
        Tree::Class(u32::try_from(self.classes.len().saturating_sub(1)).unwrap_or(u32::MAX))
    }

    /// Repeats the piece on top of the stack. With `counted`, the product of nested counts is
    /// limited.
    pub(super) fn repeat(
        &mut self,
        min: u32,
        max: Option<u32>,
        counted: bool,
    ) -> Result<(), ErrorCode> {
        let Some(StackEntry::Piece(sub)) = self.entries.pop() else {
            return Err(ErrorCode::MissingRepeatArgument);
        };
        let height = sub.height.saturating_add(1);
        let copies = match (counted, max) {
            (true, Some(0)) => 1,
            (true, _) => sub.copies.saturating_mul(max.unwrap_or(min).max(1)),
            (false, _) => sub.copies,
        };
        // Greedy and lazy repetitions match the same texts.
        let tree = Tree::Repeat {
            min,
            max,
            tree: Box::new(self.tree(sub.form)),
        };
        self.check_limits(height)?;
        if counted && max.unwrap_or(min).max(min) >= 2 && copies > COPIES_MAX {
            return Err(ErrorCode::InvalidRepeatSize);
        }
        self.entries.push(StackEntry::Piece(Piece {
            form: Form::Other(tree),
            height,
            copies,
        }));
        Ok(())
    }

    fn push(&mut self, piece: Piece) -> Result<(), ErrorCode> {
        self.join_literals();
        self.check_limits(piece.height)?;
        self.entries.push(StackEntry::Piece(piece));
        Ok(())
    }

    /// Joins the two literals on top of the stack. Runs before each push, because the upper one can
    /// no longer be repeated then.
    fn join_literals(&mut self) {
        if let [.., StackEntry::Piece(below), StackEntry::Piece(top)] = self.entries.as_mut_slice()
            && let Form::Literal(top, top_case) = &mut top.form
            && let Form::Literal(below, case) = &mut below.form
            && case == top_case
        {
            below.append(top);
            self.entries.pop();
        }
    }

    /// Pops all pieces above the topmost parenthesis or bar and concatenates them.
    fn finish_concat(&mut self) -> Result<Piece, ErrorCode> {
        self.join_literals();
        let pieces = self.pop_pieces();
        if pieces.is_empty() {
            return Ok(Piece::leaf(Form::Other(Tree::Concat(VecDeque::new()))));
        }
        let piece = self.collapse(pieces, Join::Concat);
        self.check_limits(piece.height)?;
        Ok(piece)
    }

    /// Pops all branches above the topmost parenthesis and combines them into one alternation.
    fn finish_alternation(&mut self) -> Result<Piece, ErrorCode> {
        let last = self.finish_concat()?;
        self.add_branch(last);
        // The branches are stored below their common bar.
        self.entries.pop();
        let branches = self.pop_pieces();
        let piece = self.collapse(branches, Join::Alternate);
        self.check_limits(piece.height)?;
        Ok(piece)
    }

    /// Inserts a branch below the bar of its alternation. Adds the bar if there is none yet.
    fn add_branch(&mut self, mut branch: Piece) {
        if matches!(self.entries.last(), Some(StackEntry::VerticalBar)) {
            self.entries.pop();
            branch = self.join_classes(branch);
        }
        self.entries.push(StackEntry::Piece(branch));
        self.entries.push(StackEntry::VerticalBar);
    }

    /// Merges the previous branch and this one into one class, if both are characters or classes.
    fn join_classes(&mut self, branch: Piece) -> Piece {
        let below = match self.entries.pop() {
            Some(StackEntry::Piece(below)) if below.is_class() && branch.is_class() => below,
            Some(other) => {
                self.entries.push(other);
                return branch;
            }
            None => return branch,
        };
        let mut ranges = below.into_ranges(&mut self.tables);
        ranges.append(&mut branch.into_ranges(&mut self.tables));
        Piece::leaf(Form::Class(ranges))
    }

    fn pop_pieces(&mut self) -> Vec<Piece> {
        let mut pieces = Vec::new();
        while let Some(StackEntry::Piece(_)) = self.entries.last() {
            if let Some(StackEntry::Piece(piece)) = self.entries.pop() {
                pieces.push(piece);
            }
        }
        pieces.reverse();
        pieces
    }

    /// Combines several pieces into one. Pieces that were combined in the same way are flattened
    /// and add no height.
    fn collapse(&mut self, mut pieces: Vec<Piece>, join: Join) -> Piece {
        if pieces.len() == 1
            && let Some(only) = pieces.pop()
        {
            return only;
        }
        let (mut height, mut copies) = (0, 1);
        let mut all = VecDeque::with_capacity(pieces.len());
        for piece in pieces {
            copies = piece.copies.max(copies);
            let (parts, levels) = match (piece.form, join) {
                (Form::Concat(parts), Join::Concat) | (Form::Alternate(parts), Join::Alternate) => {
                    (parts, piece.height.saturating_sub(1))
                }
                (form, Join::Concat | Join::Alternate) => {
                    (VecDeque::from([self.tree(form)]), piece.height)
                }
            };
            height = levels.max(height);
            append(&mut all, parts);
        }
        let form = match join {
            Join::Concat => Form::Concat(all),
            Join::Alternate => Form::Alternate(all),
        };
        Piece {
            form,
            height: height.saturating_add(1),
            copies,
        }
    }

    fn check_limits(&self, height: usize) -> Result<(), ErrorCode> {
        if self.ranges > RANGES_MAX {
            Err(ErrorCode::InternalError)
        } else if height > HEIGHT_MAX {
            Err(ErrorCode::NestingDepth)
        } else {
            Ok(())
        }
    }
}

/// Appends `parts` to `all` by moving the shorter list. So each element is moved only a few times,
/// however deep the nesting is.
fn append(all: &mut VecDeque<Tree>, mut parts: VecDeque<Tree>) {
    if parts.len() > all.len() {
        while let Some(last) = all.pop_back() {
            parts.push_front(last);
        }
        *all = parts;
    } else {
        all.append(&mut parts);
    }
}
