//! Views that update periodically. On a terminal, they use the alternate screen and restore the
//! original screen on exit. If the output is a file or a pipe, each update is printed after the
//! previous one.
//!
//! A separate thread polls the nodes, so that the view responds to key presses even if no node
//! answers.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use clap::Args;
use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use crossterm::terminal::{self, Clear, ClearType};
use crossterm::{cursor, execute, queue};

use super::{Tone, colours, harmless};
use crate::failure::{Failure, Kind};
use crate::process::Stop;

/// How often a view is drawn.
#[derive(Args, Clone, Copy, Debug)]
pub struct Pace {
    /// Time between updates
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = seconds)]
    interval: f64,

    /// Exit after this many updates
    #[arg(long, value_name = "N")]
    rounds: Option<u64>,
}

fn seconds(text: &str) -> Result<f64, String> {
    crate::units::parse_seconds(text, 0.1..=86_400.0)
}

/// A view that is redrawn periodically.
pub trait View {
    /// The data fetched in each round.
    type Update: Send + 'static;

    /// The help line that lists the view's keyboard shortcuts, except for `q`.
    const KEYS: &str;

    /// Stores new data.
    fn take(&mut self, update: Self::Update);

    /// Renders the view to fit a height of roughly `lines` rows.
    fn text(&self, colours: bool, lines: usize) -> String;

    /// Handles a key press.
    fn press(&mut self, _key: char) {}
}

/// How often to check for key presses and newly fetched data.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The view's height if stdout is not a terminal.
const LINES: usize = 60;

/// Shows a view until the user quits. `ask` runs once per round on a separate thread.
pub fn watch<V: View>(
    view: V,
    pace: Pace,
    ask: impl FnMut() -> V::Update + Send + 'static,
) -> Result<(), Failure> {
    let update = ask_in_turn(pace, ask);
    let shown = match io::stdin().is_terminal() && io::stdout().is_terminal() {
        true => on_a_screen(view, &update),
        false => below_each_other(view, &update),
    };
    match shown {
        // Exit normally if the reading process has closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        shown => shown.map_err(|error| {
            let help = "without a terminal, pipe the output: `... | cat` prints each update";
            Failure::new(Kind::Data, "draw on this terminal", error, help)
        }),
    }
}

fn ask_in_turn<N: Send + 'static>(
    pace: Pace,
    mut ask: impl FnMut() -> N + Send + 'static,
) -> Receiver<N> {
    let (sender, update) = sync_channel(1);
    std::thread::spawn(move || {
        for _ in 0..pace.rounds.unwrap_or(u64::MAX) {
            let next = Instant::now() + Duration::from_secs_f64(pace.interval);
            if sender.send(ask()).is_err() {
                return;
            }
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    });
    update
}

fn below_each_other<V: View>(mut view: V, update: &Receiver<V::Update>) -> io::Result<()> {
    for update in update {
        view.take(update);
        writeln!(io::stdout(), "{}\n", harmless(&view.text(colours(), LINES), colours()))?;
    }
    Ok(())
}

fn on_a_screen<V: View>(mut view: V, update: &Receiver<V::Update>) -> io::Result<()> {
    let screen = Screen::open()?;
    while !screen.stop.is_wanted() {
        let mut changed = false;
        match update.try_recv() {
            Ok(update) => {
                view.take(update);
                changed = true;
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return Ok(()),
        }
        if event::poll(POLL_INTERVAL)? {
            match event::read()? {
                Event::Key(key) if ends(key) => return Ok(()),
                Event::Key(KeyEvent { code: KeyCode::Char(key), .. }) => view.press(key),
                _ => {}
            }
            changed = true;
        }
        if changed {
            screen.draw(&view)?;
        }
    }
    Ok(())
}

/// Whether the key quits the view (`q`, Escape or Ctrl-C). Ctrl-C must be handled here because it
/// does not generate a signal in raw mode.
fn ends(key: KeyEvent) -> bool {
    let control = key.modifiers.contains(KeyModifiers::CONTROL);
    key.kind == KeyEventKind::Press
        && match key.code {
            KeyCode::Char('q') | KeyCode::Esc => true,
            KeyCode::Char('c' | 'd') => control,
            _ => false,
        }
}

/// A guard that keeps the terminal in raw mode and restores it when dropped.
struct Screen {
    stop: Stop,
}

impl Screen {
    fn open() -> io::Result<Self> {
        let stop =
            Stop::install_handlers([signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP])?;
        terminal::enable_raw_mode()?;
        // Create the guard now, so that the terminal is restored if a later step fails.
        let screen = Self { stop };
        let alone = terminal::EnterAlternateScreen;
        let unwrapped = terminal::DisableLineWrap;
        execute!(io::stdout(), alone, unwrapped, cursor::Hide)?;
        Ok(screen)
    }

    /// Overwrites the screen without clearing it, to avoid flicker. The terminal truncates long lines.
    fn draw<V: View>(&self, view: &V) -> io::Result<()> {
        let (_, height) = terminal::size()?;
        let room = usize::from(height).saturating_sub(2);
        let colours = colours();
        let mut out = io::stdout().lock();
        queue!(out, terminal::BeginSynchronizedUpdate, cursor::MoveTo(0, 0))?;
        for line in harmless(&view.text(colours, room), colours).lines().take(room) {
            write!(out, "{line}")?;
            queue!(out, Clear(ClearType::UntilNewLine), cursor::MoveToNextLine(1))?;
        }
        queue!(out, Clear(ClearType::FromCursorDown), cursor::MoveTo(0, height.saturating_sub(1)))?;
        let separator = if V::KEYS.is_empty() { "" } else { "   " };
        let keys = format!("q quit{separator}{}", V::KEYS);
        write!(out, "{}", Tone::Faint.paint(&keys, colours))?;
        queue!(out, terminal::EndSynchronizedUpdate)?;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let wrapped = terminal::EnableLineWrap;
        let before = terminal::LeaveAlternateScreen;
        let _ = execute!(io::stdout(), wrapped, cursor::Show, before); // the terminal may be gone
        let _ = terminal::disable_raw_mode();
    }
}
