//! The fields of an edit, and the validation of what the user enters in them.

pub(crate) use ha_core::base::list::words;
use ha_core::base::text::is_control;
use ha_core::base::units::{ParseDurationError, parse_duration};
use ha_core::state::trust::SECRET_MAX;
use std::collections::BTreeMap;
use std::time::Duration;
use toml_edit::Value;

/// The user's input by field name. A field that is left out keeps its value.
pub type Values = BTreeMap<String, String>;

/// Why an edit is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EditError {
    pub place: Place,
    /// The cause and the remedy. It never quotes a secret.
    pub message: String,
}

/// What an error concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Field(&'static str),
    /// The object to edit, which does not exist.
    Target,
    /// The change as a whole.
    Form,
}

pub(crate) type Result<T> = std::result::Result<T, EditError>;

impl Place {
    pub(crate) fn error(self, message: impl Into<String>) -> EditError {
        EditError {
            place: self,
            message: message.into(),
        }
    }
}

/// The type of a field's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    Text,
    Name,
    Number {
        min: u16,
        max: u16,
    },
    Duration {
        max_days: u64,
    },
    /// A duration that may be 0.
    Delay,
    /// Values with their labels.
    Choice(Vec<(String, String)>),
    /// A list, with some possible elements and their labels.
    List(Vec<(String, String)>),
    /// `1` or empty.
    Flag,
    /// The text of a PEM file.
    Certificates,
    /// Write-only. An empty value keeps the stored one.
    Secret,
}

impl Input {
    pub(crate) const PORT: Input = Input::Number {
        min: 1,
        max: u16::MAX,
    };

    pub(crate) fn choice<'a>(options: impl IntoIterator<Item = (&'a str, &'a str)>) -> Input {
        let owned = |(value, label): (&str, &str)| (value.to_owned(), label.to_owned());
        Input::Choice(options.into_iter().map(owned).collect())
    }

    /// Says what to enter, unless `text` is valid.
    fn expected(&self, text: &str) -> Option<String> {
        match self {
            Input::Name if !ha_config::is_name(text) => Some(
                "use up to 63 letters (A-Z, a-z), digits, hyphens, underscores and dots".to_owned(),
            ),
            Input::Number { min, max }
                if !text.parse().is_ok_and(|n| (*min..=*max).contains(&n)) =>
            {
                Some(format!("enter a number from {min} to {max}"))
            }
            Input::Duration { max_days } => {
                let max = Duration::from_secs(max_days * 86_400);
                match parse_duration(text) {
                    Ok(duration) if !duration.is_zero() && duration <= max => None,
                    Err(error @ ParseDurationError::Fraction(_)) => Some(error.to_string()),
                    _ => Some(format!(
                        "enter a duration with a unit, such as 5s or 30m, above 0 and up to {max_days}d"
                    )),
                }
            }
            Input::Delay => parse_duration(text).err().map(|error| error.to_string()),
            Input::Choice(options) if options.iter().all(|(value, _)| value != text) => {
                Some(one_of(options.iter().map(|(value, _)| value.as_str())))
            }
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Field {
    pub name: &'static str,
    pub label: String,
    pub help: String,
    pub input: Input,
    /// The current value, or the suggestion for a new object.
    pub value: String,
    /// The values of the field `kind` with which this field applies. `None` means all.
    pub kinds: Option<Vec<&'static str>>,
    is_required: bool,
    /// The parser's names for the keys that the field writes.
    keys: &'static [&'static str],
    /// Replaces a remedy of the parser that shows TOML.
    remedy: Option<&'static str>,
}

impl Field {
    pub(crate) fn new(name: &'static str, label: &str, input: Input) -> Field {
        Field {
            name,
            label: label.to_owned(),
            help: String::new(),
            input,
            value: String::new(),
            kinds: None,
            is_required: false,
            keys: &[],
            remedy: None,
        }
    }

    pub(crate) fn help(mut self, help: impl Into<String>) -> Field {
        self.help = help.into();
        self
    }

    /// A current value that the choices lack becomes one of them.
    pub(crate) fn value(mut self, value: impl Into<String>) -> Field {
        self.value = value.into().trim().to_owned();
        if let Input::Choice(options) = &mut self.input
            && options.iter().all(|(value, _)| *value != self.value)
        {
            options.push((
                self.value.clone(),
                format!("{} (as configured)", self.value),
            ));
        }
        self
    }

    pub(crate) fn required(mut self, is_required: bool) -> Field {
        self.is_required = is_required;
        self
    }

    pub(crate) fn keys(mut self, keys: &'static [&'static str]) -> Field {
        self.keys = keys;
        self
    }

    pub(crate) fn remedy(mut self, remedy: &'static str) -> Field {
        self.remedy = Some(remedy);
        self
    }

    fn problem(&self, text: &str) -> Option<String> {
        if text.is_empty() {
            self.is_required.then(|| "a value is required".to_owned())
        } else if text == self.value || self.input == Input::Certificates {
            None
        } else if text.len() > SECRET_MAX || text.contains(is_control) {
            Some(format!(
                "enter one line of up to {SECRET_MAX} bytes, without invisible characters"
            ))
        } else {
            self.input.expected(text)
        }
    }
}

/// What a job asks for.
#[derive(Clone, Debug, Default)]
pub struct EditForm {
    pub title: String,
    /// What the user should know before the change.
    pub notes: Vec<String>,
    /// The server entries that the notes mention. The same job can edit them.
    pub related: Vec<String>,
    pub fields: Vec<Field>,
}

impl EditForm {
    pub(crate) fn new(title: String, fields: Vec<Field>) -> EditForm {
        EditForm {
            title,
            notes: Vec::new(),
            related: Vec::new(),
            fields,
        }
    }

    /// Assigns a problem that the parser or a node found to the field that wrote its key.
    pub fn locate(&self, key: &str, found: &str, remedy: &str) -> EditError {
        match self.fields.iter().find(|f| f.keys.contains(&key)) {
            Some(field) => Place::Field(field.name)
                .error(format!("found {found}; {}", field.remedy.unwrap_or(remedy))),
            None => Place::Form.error(format!(
                "after this change, `{key}` would be invalid: found {found}; {remedy}"
            )),
        }
    }

    pub(crate) fn fill<'a>(
        &'a self,
        values: &'a Values,
    ) -> std::result::Result<Filled<'a>, Vec<EditError>> {
        let filled = Filled { form: self, values };
        let invalid = |f: &Field| Some(Place::Field(f.name).error(f.problem(filled.get(f.name))?));
        let mut errors: Vec<EditError> = self.fields.iter().filter_map(invalid).collect();
        for name in values.keys().filter(|name| filled.field(name).is_none()) {
            let known = one_of(self.fields.iter().map(|f| f.name));
            errors.push(
                Place::Form.error(format!("the setting {name:?} does not apply here: {known}")),
            );
        }
        if errors.is_empty() {
            Ok(filled)
        } else {
            Err(errors)
        }
    }
}

/// A form with input of the right types.
pub(crate) struct Filled<'a> {
    form: &'a EditForm,
    values: &'a Values,
}

impl Filled<'_> {
    fn field(&self, name: &str) -> Option<&Field> {
        self.form.fields.iter().find(|f| f.name == name)
    }

    pub fn get(&self, name: &str) -> &str {
        match (self.field(name), self.values.get(name)) {
            (Some(field), Some(text)) if field.input == Input::Secret => text,
            (Some(_), Some(text)) => text.trim(),
            (Some(field), None) => &field.value,
            (None, _) => "",
        }
    }

    pub fn is_changed(&self, name: &str) -> bool {
        self.field(name).is_some_and(|f| f.value != self.get(name))
    }

    pub fn has_changes(&self) -> bool {
        self.form.fields.iter().any(|f| self.is_changed(f.name))
    }

    /// The value for the file, or `None` for an empty field.
    pub fn toml(&self, name: &str) -> Option<Value> {
        match (&self.field(name)?.input, self.get(name)) {
            (Input::Flag, text) => Some((!text.is_empty()).into()),
            (_, "") => None,
            (Input::Number { .. }, text) => text.parse::<i64>().ok().map(Value::from),
            (_, text) => Some(text.into()),
        }
    }
}

pub(crate) fn one_of<'a>(names: impl Iterator<Item = &'a str>) -> String {
    match Vec::from_iter(names.filter(|name| !name.is_empty()).take(20)).as_slice() {
        [] => "none is configured".to_owned(),
        names => format!("use one of {}", names.join(", ")),
    }
}
