//! `quorate lesson`: runs a protocol with or without one of its rules.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_lessons::{COURSE, SCRIPT_BYTES_MAX, Telling, Variant, lessons, run_script};

use crate::player::write_page;

/// Take a rule away from a protocol, and watch what breaks. Exits with 1 if the outcome is wrong
#[derive(Args)]
#[command(after_help = "Examples:
  quorate lesson                                   list the lessons
  quorate lesson figure-8
  quorate lesson figure-8 --without own-term
  quorate lesson figure-8 --without own-term --html figure-8.html
  quorate lesson figure-8 --script > mine.txt      edit it, and then:
  quorate lesson --file mine.txt --without own-term")]
pub struct Lesson {
    /// Lesson to run [default: list all]
    name: Option<String>,

    /// Defeat this rule
    #[arg(long, value_name = "RULE")]
    without: Option<String>,

    /// Also write both runs as a web page [default: NAME.html]
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    html: Option<Option<PathBuf>>,

    /// Print the schedule of a Raft lesson
    #[arg(long, requires = "name", conflicts_with_all = ["without", "html"])]
    script: bool,

    /// Run your own schedule
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    file: Option<PathBuf>,
}

impl Lesson {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        match (&self.name, &self.file) {
            (Some(name), _) if self.script => print_script(find(name)?),
            (Some(name), _) => self.run_lesson(find(name)?),
            (None, Some(file)) => self.run_file(file),
            (None, None) if self.without.is_none() && self.html.is_none() => Ok(list()),
            (None, None) => Err(usage("run a lesson", "no lesson is named", LIST)),
        }
    }

    fn run_lesson(&self, lesson: &quorate_lessons::Lesson) -> Result<Done, Failure> {
        let (name, rule) = (lesson.name, lesson.rule.map(|rule| rule.name));
        let (variant, other) = match &self.without {
            None => (Variant::With, Variant::Without),
            Some(wanted) if has_rule(lesson, wanted) => (Variant::Without, Variant::With),
            Some(wanted) => return Err(wrong_rule(lesson, wanted)),
        };
        let run = quietly(|| lesson.run(variant));
        let has_both_runs = self.html.is_some() && rule.is_some();
        let other = has_both_runs.then(|| quietly(|| lesson.run(other)));
        let next = match (rule, variant) {
            (Some(rule), Variant::With) => {
                Some(format!("Next: quorate lesson {name} --without {rule}"))
            }
            _ => None,
        };
        self.tell(name, &run, other.as_ref(), next)
    }

    fn run_file(&self, file: &Path) -> Result<Done, Failure> {
        let what = format!("run {}", file.display());
        let scripted = || lessons().filter(|lesson| lesson.script().is_some());
        let without = self.without.as_ref().map(|wanted| {
            scripted().find(|lesson| has_rule(lesson, wanted)).ok_or_else(|| {
                let rules: Vec<_> = scripted().filter_map(|it| Some(it.rule?.name)).collect();
                let cause = format!("{wanted} is no rule of Raft");
                usage(&what, &cause, &format!("there are {}", rules.join(", ")))
            })
        });
        let (without, script) = (without.transpose()?, read_script(file, &what)?);
        let title = file.file_name().unwrap_or_default().to_string_lossy();
        let help = "`quorate lesson figure-8 --script` prints an example and all commands";
        let run = quietly(|| run_script(&title, &script, without))
            .map_err(|mistake| Failure::new(Kind::BadInput, &what, mistake, help))?;
        let other = if self.html.is_some() && without.is_some() {
            quietly(|| run_script(&title, &script, None)).ok()
        } else {
            None
        };
        self.tell(&title, &run, other.as_ref(), None)
    }

    fn tell(
        &self,
        name: &str,
        run: &Telling,
        other: Option<&Telling>,
        mut last_line: Option<String>,
    ) -> Result<Done, Failure> {
        if let Some(page) = &self.html {
            let page = page.clone().unwrap_or_else(|| format!("{name}.html").into());
            write_page(&page, &run.title, &run.trace(other))?;
            last_line = Some(format!("{}: open it in a browser", page.display()));
        }
        print_result(&run.text());
        last_line.iter().for_each(|line| print_result(line));
        Ok(if run.is_right() { Done::Yes } else { Done::No })
    }
}

const LIST: &str = "`quorate lesson` lists the lessons and their rules";

fn list() -> Done {
    for (lecture, lessons) in COURSE {
        print_result(lecture);
        for lesson in *lessons {
            let rule = lesson.rule.map(|rule| format!("--without {}", rule.name));
            let (name, rule) = (lesson.name, rule.unwrap_or_default());
            print_result(&format!("  {name:<14} {rule:<25} {}", lesson.question));
        }
    }
    print_result("\nStart with: quorate lesson figure-8");
    Done::Yes
}

fn find(name: &str) -> Result<&'static quorate_lessons::Lesson, Failure> {
    let found = lessons().find(|lesson| lesson.name.eq_ignore_ascii_case(name));
    found.ok_or_else(|| usage(&format!("run the lesson {name}"), "no lesson has this name", LIST))
}

fn has_rule(lesson: &quorate_lessons::Lesson, name: &str) -> bool {
    lesson.rule.is_some_and(|rule| rule.name.eq_ignore_ascii_case(name))
}

fn wrong_rule(lesson: &quorate_lessons::Lesson, wanted: &str) -> Failure {
    let cause = match lesson.rule {
        Some(rule) => format!("its rule is {}", rule.name),
        None => "it is a measurement, and has no rule".into(),
    };
    let owner = lessons().find(|other| has_rule(other, wanted));
    let help = owner.map(|it| format!("run `quorate lesson {} --without {wanted}`", it.name));
    usage(&format!("run {} without {wanted}", lesson.name), &cause, help.as_deref().unwrap_or(LIST))
}

fn print_script(lesson: &quorate_lessons::Lesson) -> Result<Done, Failure> {
    let script = lesson.script().ok_or_else(|| {
        let names: Vec<_> =
            lessons().filter(|it| it.script().is_some()).map(|it| it.name).collect();
        let help = format!("these have one: {}", names.join(", "));
        usage(&format!("print the script of {}", lesson.name), "it has none", &help)
    })?;
    print_result(script.trim_end());
    Ok(Done::Yes)
}

fn read_script(file: &Path, what: &str) -> Result<String, Failure> {
    quorate_bulk::text::read_at_most(file, SCRIPT_BYTES_MAX as u64).map_err(|error| {
        let (kind, help) = match error.kind() {
            ErrorKind::FileTooLarge => (Kind::BadInput, "shorten the script"),
            ErrorKind::InvalidData => (Kind::BadInput, "save it as UTF-8"),
            _ => (Kind::Data, "name a file that you can read"),
        };
        Failure::new(kind, what, error, help)
    })
}

/// A lesson reports a protocol's failed assertion as part of its story, and not as a bug.
fn quietly<T>(run: impl FnOnce() -> T) -> T {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let result = run();
    std::panic::set_hook(hook);
    result
}

fn usage(what: &str, cause: &str, help: &str) -> Failure {
    Failure::new(Kind::Usage, what, cause, help)
}
