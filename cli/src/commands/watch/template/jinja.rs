//! The settings of the template engine.
//!
//! A wrong file is worse than an old one. So a missing tag is an error wherever it would be printed,
//! and steps and output are limited. The nesting of values is not: a `namespace` that contains itself,
//! or is nested 100,000 deep, can abort the watcher.

use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Rest, StringInput, ValueKind, ValueOrKwargs};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, State, UndefinedBehavior, Value, escape_formatter,
    filters,
};

use super::OUTPUT_BYTES_MAX;

/// Steps of one rendering. The engine also charges for data, so this bounds memory too.
const FUEL_MAX: u64 = 5_000_000;
const RECURSION_MAX: usize = 100;
/// `elif` branches, and operators in one expression. The engine's parser recurses for each, unchecked.
const CHAIN_MAX: usize = 25_000;
/// The blocks that minijinja 3.1 does not close at a `break` or `continue`. It then panics, or drops all
/// later output.
const UNLEAVABLE_BLOCKS: [&str; 4] = ["autoescape", "filter", "set", "with"];

/// A compiled template. Its errors start with the file and the line.
pub(in crate::commands::watch) struct Template {
    environment: Environment<'static>,
    file: String,
    /// The variables that a `set` assigns anywhere.
    pub(super) assigned: BTreeSet<String>,
}

impl Template {
    /// Fails for a syntax error.
    pub(super) fn compile(file: String, source: String) -> Result<Self, String> {
        check_loop_controls(&file, &source)?;
        let mut template = Self {
            environment: Environment::new(),
            assigned: scan(&file, &source)?,
            file,
        };
        configure(&mut template.environment)
            .and_then(|()| {
                let name = template.file.clone();
                template.environment.add_template_owned(name, source)
            })
            .map_err(|error| template.describe(&error))?;
        Ok(template)
    }

    pub(super) fn render(&self, context: Value) -> Result<Vec<u8>, Error> {
        let mut output = Bounded(Vec::new());
        let template = self.environment.get_template(&self.file)?;
        let render =
            AssertUnwindSafe(|| template.render_captured_to(context, &mut output).map(drop));
        // This kind makes it a mistake of the template.
        let panicked = |_| {
            Error::new(
                ErrorKind::UnknownFunction,
                "the template engine has panicked",
            )
        };
        catch_unwind(render).map_err(panicked)??;
        Ok(output.0)
    }

    /// Returns the variables that the template reads and nothing defines, sorted.
    pub(super) fn unknown_variables(&self) -> impl Iterator<Item = String> {
        let template = self.environment.get_template(&self.file).into_iter();
        let mut names = BTreeSet::from_iter(template.flat_map(|it| it.undeclared_variables(false)));
        for known in self.environment.globals().map(|it| it.0).chain(["members"]) {
            names.remove(known);
        }
        names.into_iter()
    }

    pub(super) fn describe(&self, error: &Error) -> String {
        let problem = match (error.kind(), error.detail()) {
            (ErrorKind::OutOfFuel, _) => format!("rendering takes more than {FUEL_MAX} steps"),
            (ErrorKind::WriteFailure, _) => {
                format!("the output exceeds {} MiB", OUTPUT_BYTES_MAX >> 20)
            }
            (kind, Some(detail)) => format!("{kind}: {detail}"),
            (kind, None) => kind.to_string(),
        };
        match error.line() {
            Some(line) => format!("{}:{line}: {problem}", self.file),
            None => format!("{}: {problem}", self.file),
        }
    }
}

/// Returns the variables that the source sets. Fails if it exceeds [`CHAIN_MAX`].
fn scan(file: &str, source: &str) -> Result<BTreeSet<String>, String> {
    let (mut assigned, mut is_target, mut branches, mut operators) = (BTreeSet::new(), false, 0, 0);
    for (token, span) in tokenize(source, false, SyntaxConfig::default()).map_while(Result::ok) {
        match token {
            Token::BlockEnd | Token::VariableEnd => (is_target, operators) = (false, 0),
            Token::Ident("set") => is_target = true,
            Token::Assign => is_target = false,
            Token::Ident("elif") => branches += 1,
            Token::Ident("and" | "or" | "not" | "if" | "in" | "is") => operators += 1,
            Token::Ident(name) => assigned.extend(is_target.then(|| name.to_owned())),
            Token::Str(_) | Token::Int(_) | Token::Comma | Token::Colon => {}
            Token::BraceOpen | Token::BraceClose | Token::BracketClose | Token::ParenClose => {}
            _ => operators += 1,
        }
        if branches + operators > CHAIN_MAX {
            let problem = format!("more than {CHAIN_MAX} `elif` branches or operators in a row");
            return Err(format!("{file}:{}: {problem}. Use a map", span.start_line));
        }
    }
    Ok(assigned)
}

/// Fails for a `break` or `continue` that would leave one of the [`UNLEAVABLE_BLOCKS`].
fn check_loop_controls(file: &str, source: &str) -> Result<(), String> {
    let mut tokens = tokenize(source, false, SyntaxConfig::default()).map_while(Result::ok);
    let mut open = Vec::<&str>::new();
    while let Some((token, span)) = tokens.next() {
        if !matches!(token, Token::BlockStart) {
            continue;
        }
        let Some((Token::Ident(word), _)) = tokens.next() else {
            continue;
        };
        let rest = tokens.by_ref().map(|(token, _)| token);
        // Only a `set` without a value begins a block. The arguments of its filters may have values.
        let mut before_filters = rest.take_while(|it| !matches!(it, Token::BlockEnd | Token::Pipe));
        let has_value = before_filters.any(|it| matches!(it, Token::Assign));
        // A loop control in the `else` of a loop belongs to the loop around it.
        let left_first = open
            .iter()
            .rfind(|it| !matches!(**it, "if" | "else"))
            .copied();
        match (word, open.last().copied()) {
            ("set", _) if has_value => {}
            ("else", Some("for")) => {
                open.pop();
                open.push(word);
            }
            ("endfor", Some("else")) => _ = open.pop(),
            ("break" | "continue", _)
                if let Some(block) = left_first
                    && block != "for" =>
            {
                let problem = format!("`{word}` does not work inside the block `{block}`");
                return Err(format!(
                    "{file}:{}: {problem}. Move it before that block, or use `if`",
                    span.start_line
                ));
            }
            (_, Some(block)) if word.strip_prefix("end") == Some(block) => _ = open.pop(),
            _ if matches!(word, "for" | "if") || UNLEAVABLE_BLOCKS.contains(&word) => {
                open.push(word)
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns `true` for an error that no member's data can cause.
pub(super) fn is_wrong_call(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::UnknownFilter
            | ErrorKind::UnknownFunction
            | ErrorKind::UnknownMethod
            | ErrorKind::UnknownTest
            | ErrorKind::MissingArgument
            | ErrorKind::TooManyArguments
    )
}

fn configure(environment: &mut Environment<'_>) -> Result<(), Error> {
    let mut syntax = SyntaxConfig::builder();
    syntax.trim_blocks(true).keep_trailing_newline(true);
    environment.set_syntax(syntax.build()?);
    // Otherwise the name of the template's file would decide how values are printed.
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    // With this, errors name the undefined value.
    environment.set_debug(true);
    environment.set_fuel(Some(FUEL_MAX));
    environment.set_recursion_limit(RECURSION_MAX);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    // Even in strict mode, these filters and printed lists would show a missing tag as nothing, as
    // `null` or as `undefined`.
    environment.add_filter("join", strict_join);
    environment.add_filter("map", strict_map);
    for (name, builtin) in [
        ("e", Value::from_function(filters::escape)),
        ("escape", Value::from_function(filters::escape)),
        ("pprint", Value::from_function(filters::pprint)),
        ("string", Value::from_function(filters::string)),
        ("tojson", Value::from_function(filters::tojson)),
    ] {
        environment.add_filter(name, move |state: &mut State, args: Rest<ValueOrKwargs>| {
            let args = args.into_values();
            args.iter().try_for_each(|it| require_defined(state, it))?;
            builtin.call(state, &args)
        });
    }
    environment.set_formatter(|out, state, value| {
        // The only undefined value that the engine passes on is that of an `if` without `else`.
        if !value.is_undefined() {
            require_defined(state, value)?;
        }
        escape_formatter(out, state, value)
    });
    Ok(())
}

fn strict_map(state: &mut State, items: Value, args: Rest<ValueOrKwargs>) -> Result<Value, Error> {
    let mapped = Value::from(filters::map(state, items, args)?);
    require_defined(state, &mapped)?;
    Ok(mapped)
}

fn strict_join(
    state: &mut State,
    mut items: Value,
    joiner: Option<StringInput<'_>>,
    attribute: Option<&str>,
    kwargs: Kwargs,
) -> Result<Value, Error> {
    if let Some(path) = attribute.or(kwargs.get("attribute")?) {
        let path = Kwargs::from_iter([("attribute", Value::from(path))]);
        items = state.apply_filter("map", &[items, path.into()])?;
    }
    require_defined(state, &items)?;
    let separator = kwargs.get::<Option<Value>>("d")?;
    kwargs.assert_all_used()?;
    let kwargs = Kwargs::from_iter(separator.map(|it| ("d", it)));
    filters::join(state, &items, joiner, None, kwargs)
}

/// Fails if a value is undefined or contains an undefined one.
fn require_defined(state: &mut State, value: &Value) -> Result<(), Error> {
    let mut unvisited = vec![value.clone()];
    while let Some(value) = unvisited.pop() {
        let is_map = match value.kind() {
            ValueKind::Undefined => return Err(ErrorKind::UndefinedError.into()),
            ValueKind::Map => true,
            ValueKind::Seq | ValueKind::Iterable => false,
            // Charge fuel for the length of each string. A list can hold one long string many
            // times, and the engine has charged for it only once.
            _ => {
                state.consume_fuel(value.as_str().map_or(0, str::len) as u64 / 16)?;
                continue;
            }
        };
        for item in value.try_iter()? {
            state.consume_fuel(1)?;
            unvisited.push(if is_map { value.get_item(&item)? } else { item });
        }
    }
    Ok(())
}

/// A buffer that refuses more than [`OUTPUT_BYTES_MAX`].
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
