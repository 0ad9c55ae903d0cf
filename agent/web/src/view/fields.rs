//! Form fields. Each has a label, keeps its input, and shows its error beside it.

use super::edit::sentence;
use super::prose;
use crate::form::Form;
use maud::{Html, html};

/// Begins the name of a check box in a list: `tick.FIELD.ELEMENT`.
pub const TICKED: &str = "tick.";
pub const LIST_SEPARATOR: &str = ", ";

/// An error in a submitted form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The field's name. Empty if the error concerns the whole form.
    pub field: String,
    pub message: String,
}

impl FieldError {
    pub fn new(field: &str, message: impl Into<String>) -> FieldError {
        FieldError {
            field: field.to_owned(),
            message: message.into(),
        }
    }
}

/// The values and errors of a form. An empty `help` text is left out.
#[derive(Clone, Copy)]
pub struct Fields<'a> {
    pub values: &'a Form,
    pub errors: &'a [FieldError],
}

impl Fields<'_> {
    pub fn text(&self, name: &str, label: &str, help: &str) -> Html {
        self.input("text", name, label, help)
    }

    /// Renders an `input` of the HTML type `kind`.
    pub fn input(&self, kind: &str, name: &str, label: &str, help: &str) -> Html {
        let control = html! {
            input type=(kind) id=(id(name)) name=(name) value=(self.values.get(name))
                autocomplete="off" autocapitalize="off" spellcheck="false"
                aria-invalid=[self.invalid(name)] aria-describedby=(notes_id(name));
        };
        self.labelled(name, label, help, control)
    }

    /// Renders a password field, whose value is never sent back. `autocomplete` is
    /// `current-password` or `new-password`.
    pub fn password(&self, name: &str, label: &str, help: &str, autocomplete: &str) -> Html {
        let control = html! {
            input type="password" id=(id(name)) name=(name) autocomplete=(autocomplete)
                aria-invalid=[self.invalid(name)] aria-describedby=(notes_id(name));
        };
        self.labelled(name, label, help, control)
    }

    /// Renders a field for a text file, which is never sent back.
    pub fn secret_file(&self, name: &str, label: &str, help: &str) -> Html {
        self.file(name, label, help, "")
    }

    /// Renders a field for a PEM file. The script copies a chosen file into the text area, so the
    /// agent needs no parser for multipart forms.
    pub fn file(&self, name: &str, label: &str, help: &str, text: &str) -> Html {
        let control = html! {
            input type="file" data-into=(id(name)) aria-label={ (label) ": choose a file" };
            textarea.mono id=(id(name)) name=(name) rows="3" placeholder="Or paste the file's text"
                autocomplete="off" spellcheck="false"
                aria-invalid=[self.invalid(name)] aria-describedby=(notes_id(name)) { (text) }
        };
        self.labelled(name, label, help, control)
    }

    /// Renders a list of `options`, each a value and its text.
    pub fn select(&self, name: &str, label: &str, help: &str, options: &[(&str, &str)]) -> Html {
        let control = html! {
            select id=(id(name)) name=(name)
                aria-invalid=[self.invalid(name)] aria-describedby=(notes_id(name)) {
                @for (value, text) in options {
                    option value=(value) selected[*value == self.values.get(name)] { (text) }
                }
            }
        };
        self.labelled(name, label, help, control)
    }

    /// Renders a check box, whose value is `1` if it is ticked.
    pub fn checkbox(&self, name: &str, label: &str, help: &str) -> Html {
        html! {
            div.field {
                label.check {
                    input type="checkbox" name=(name) value="1" checked[!self.values.get(name).is_empty()]
                        aria-invalid=[self.invalid(name)] aria-describedby=(notes_id(name));
                    " " (label)
                }
                (self.notes(name, help))
            }
        }
    }

    /// Renders a list as a check box for each of `options`, and a text field for other elements.
    pub fn list(&self, name: &str, label: &str, help: &str, options: &[(String, String)]) -> Html {
        let elements = self.values.get(name).split(LIST_SEPARATOR);
        let (ticked, typed): (Vec<&str>, Vec<&str>) =
            elements.partition(|element| options.iter().any(|(value, _)| value == element));
        let mut rest = Form::default();
        rest.set(name, typed.join(LIST_SEPARATOR));
        let others = Fields {
            values: &rest,
            errors: self.errors,
        };
        html! {
            fieldset.list {
                legend { (label) }
                @for (value, text) in options {
                    label.check {
                        input type="checkbox" name={ (TICKED) (name) "." (value) } value="1" checked[ticked.contains(&value.as_str())];
                        " " (text)
                    }
                }
                (others.text(name, &format!("Other {}", label.to_lowercase()), help))
            }
        }
    }

    /// Renders the errors that concern the whole form, and a link to the first error of a field.
    pub fn form_errors(&self) -> Html {
        let of_field = self.errors.iter().find(|error| !error.field.is_empty());
        html! {
            @for error in self.errors.iter().filter(|error| error.field.is_empty()) {
                p.note.bad role="alert" { (prose(&sentence(&error.message))) }
            }
            @if let Some(error) = of_field {
                p.note.bad { "The form was refused. " a href={ "#" (notes_id(&error.field)) } { "See the marked field." } }
            }
        }
    }

    fn labelled(&self, name: &str, label: &str, help: &str, control: Html) -> Html {
        html! { div.field { label for=(id(name)) { (label) } (control) (self.notes(name, help)) } }
    }

    fn notes(&self, name: &str, help: &str) -> Html {
        html! {
            div id=(notes_id(name)) {
                @for error in self.errors.iter().filter(|error| error.field == name) {
                    p.error role="alert" { (prose(&sentence(&error.message))) }
                }
                @if !help.is_empty() { p.help { (prose(help)) } }
            }
        }
    }

    fn invalid(&self, name: &str) -> Option<&'static str> {
        self.errors
            .iter()
            .any(|error| error.field == name)
            .then_some("true")
    }
}

pub fn hidden(name: &str, value: &str) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}

fn id(name: &str) -> String {
    format!("field-{name}")
}

fn notes_id(name: &str) -> String {
    format!("notes-{name}")
}
