//! The settings of the template engine, and the values that a template sees.
//!
//! A wrong file is worse than an old one. So a missing tag is an error wherever it would be printed,
//! and steps and output are limited. A new template is tried with a made-up member, so that a typo
//! is reported at the start instead of at the first change of the cluster.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Enumerator, Kwargs, Object, Rest, StringInput, ValueKind, ValueOrKwargs};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, State, UndefinedBehavior, Value, escape_formatter,
    filters,
};

use crate::commands::watch::member::Member;
use crate::output::lossy;

/// Steps of one rendering. The engine also charges for data, so this bounds memory too.
const FUEL_MAX: u64 = 5_000_000;
const OUTPUT_BYTES_MAX: usize = 16 << 20;
const RECURSION_MAX: usize = 100;

/// Returns `true` if text cannot change the structure of a configuration file.
pub(super) fn is_plain(text: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-:/@+".contains(byte);
    !text.is_empty() && text.iter().all(is_plain)
}

/// A compiled template. Its errors start with the file and the line.
pub(in crate::commands::watch) struct Template {
    environment: Environment<'static>,
    file: String,
}

impl Template {
    /// Fails for a syntax error, and for the mistakes that a trial with a made-up member shows.
    pub(super) fn compile(file: String, source: String) -> Result<Self, String> {
        let mut template = Self {
            environment: Environment::new(),
            file,
        };
        configure(&mut template.environment)
            .and_then(|()| {
                let name = template.file.clone();
                template.environment.add_template_owned(name, source)
            })
            .and_then(|()| template.try_out())
            .map_err(|error| template.describe(&error))?;
        Ok(template)
    }

    pub(super) fn render(&self, members: &[&Member]) -> Result<Vec<u8>, String> {
        let members = members.iter().copied().map(member_value).collect::<Value>();
        self.render_with(Value::from_pairs([("members", members)]))
            .map_err(|error| self.describe(&error))
    }

    fn render_with(&self, context: Value) -> Result<Vec<u8>, Error> {
        let mut output = Bounded(Vec::new());
        let template = self.environment.get_template(&self.file)?;
        template.render_captured_to(context, &mut output)?;
        Ok(output.0)
    }

    /// Renders a made-up member to find mistakes now. The engine looks up names only when it
    /// renders, and the first real list may come much later.
    fn try_out(&self) -> Result<(), Error> {
        let Err(error) = self.render_sample(UnknownNames::Undefined) else {
            return Ok(());
        };
        let is_mistake = match error.kind() {
            ErrorKind::UnknownFilter
            | ErrorKind::UnknownFunction
            | ErrorKind::UnknownMethod
            | ErrorKind::UnknownTest
            | ErrorKind::MissingArgument
            | ErrorKind::TooManyArguments
            | ErrorKind::OutOfFuel
            | ErrorKind::WriteFailure => true,
            // The cause is a misspelled name if the error goes away once all names exist.
            ErrorKind::UndefinedError => self.render_sample(UnknownNames::Defined).is_ok(),
            // Real members may have the tags that the template expects.
            _ => false,
        };
        if is_mistake { Err(error) } else { Ok(()) }
    }

    fn render_sample(&self, unknown: UnknownNames) -> Result<Vec<u8>, Error> {
        let mut context = BTreeMap::new();
        if let Some(value) = unknown.value() {
            let template = self.environment.get_template(&self.file)?;
            for name in template.undeclared_variables(false) {
                context.insert(name, value.clone());
            }
            for (global, _) in self.environment.globals() {
                context.remove(global);
            }
        }
        let members = Value::from_iter([Value::from_object(Sample(unknown))]);
        context.insert("members".to_owned(), members);
        self.render_with(Value::from_pairs(context))
    }

    fn describe(&self, error: &Error) -> String {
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

fn member_value(member: &Member) -> Value {
    let ip = member.addr.ip();
    let host = match ip {
        IpAddr::V4(_) => ip.to_string(),
        IpAddr::V6(_) => format!("[{ip}]"),
    };
    let tags = || member.tags.iter();
    let plain_tags = tags().filter(|(key, value)| is_plain(key) && is_plain(value));
    let text = |(key, value): (&Vec<u8>, &Vec<u8>)| (lossy(key), lossy(value));
    Value::from_pairs([
        ("name", Value::from(lossy(&member.name))),
        ("ip", ip.to_string().into()),
        ("host", host.into()),
        ("port", member.addr.port().into()),
        ("tags", Value::from_pairs(plain_tags.map(text))),
        ("raw_tags", Value::from_pairs(tags().map(text))),
    ])
}

/// What a trial does with variables and attributes that do not exist.
#[derive(Clone, Copy, Debug)]
enum UnknownNames {
    Undefined,
    Defined,
}

impl UnknownNames {
    fn value(self) -> Option<Value> {
        match self {
            Self::Undefined => None,
            Self::Defined => Some(Value::from_object(SampleTags)),
        }
    }
}

/// A made-up member that has every tag.
#[derive(Debug)]
struct Sample(UnknownNames);

impl Object for Sample {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        match key.as_str()? {
            "name" => Some("sample".into()),
            "ip" | "host" => Some("127.0.0.1".into()),
            "port" => Some(7946.into()),
            "tags" | "raw_tags" => Some(Value::from_object(SampleTags)),
            _ => self.0.value(),
        }
    }
}

/// A map that has every key, and over which a loop does nothing.
#[derive(Debug)]
struct SampleTags;

impl Object for SampleTags {
    fn get_value(self: &Arc<Self>, _: &Value) -> Option<Value> {
        Some("1".into())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Empty
    }

    /// Fails with `UnknownFunction`. After the default error, `UnknownMethod`, the engine would
    /// treat `tags.items()` as a call of the tag `items`.
    fn call_method(self: &Arc<Self>, _: &mut State, _: &str, _: &[Value]) -> Result<Value, Error> {
        let hint = "tags have no methods. Use a filter, as in `m.tags | items`";
        Err(Error::new(ErrorKind::UnknownFunction, hint))
    }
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
