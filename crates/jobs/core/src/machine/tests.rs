//! Tests of the state machine's rules, limits and formats. The simulator covers its interaction
//! with the scheduler and the workers.

use quorate_contracts::{NodeId, RequestId};

use super::*;
use crate::api::{Counters, Split, TaskFailure};
use crate::command::{Ending, Start, is_submission, stamp};
use crate::ids::{AttemptId, Kind, WorkerId};
use crate::limits::{ATTEMPTS_MAX, COUNTERS_MAX, REDUCES_MAX, STDERR_BYTES_MAX};

fn spec(name: &str, maps: usize, reduces: u32) -> JobSpec {
    let splits = vec![Split { input: "/in:0+9".into(), nodes: vec![1] }; maps];
    let token = name.into();
    let user = "ada".into();
    let output = format!("/{name}");
    JobSpec { token, user, output, splits, reduces, ..JobSpec::default() }
}

fn worker(node: u64) -> WorkerId {
    WorkerId { node: NodeId(node), session: 7 }
}

fn done() -> Ending {
    let counters = Counters::from([("g".into(), [("n".into(), 1)].into())]);
    Ending::Done { counters, ran_ms: 5, is_published: false }
}

fn failed(record: Option<u64>) -> Ending {
    Ending::Failed(TaskFailure { record, ..TaskFailure::new("exit code 1") })
}

impl Jobs {
    fn with(spec: JobSpec) -> Self {
        let mut jobs = Self::default();
        assert_eq!(jobs.log(Command::Submit(Box::new(spec))), Some(Ok(1)));
        jobs
    }

    fn log(&mut self, command: Command) -> Option<Result<JobId, Rejection>> {
        let proposal = command.to_proposal(NodeId(1), RequestId(1));
        assert_eq!(is_submission(proposal.command()), matches!(command, Command::Submit(_)));
        self.apply(LogIndex(self.applied() + 1), proposal.command(), &mut Vec::new())
    }

    fn start(&mut self, id: &str, node: u64) {
        let id = id.parse().unwrap();
        let worker = worker(node);
        self.log(Command::Start(vec![Start { id, worker, is_rack_local: false }]));
    }

    fn end(&mut self, id: &str, ending: Ending) {
        self.log(Command::End(id.parse().unwrap(), ending));
    }

    fn run(&mut self, id: &str, node: u64, ending: Ending) {
        self.start(id, node);
        self.end(id, ending);
    }

    /// The state of job 1 and of its attempts.
    fn states(&self) -> String {
        let attempts: Vec<_> = self.attempts(1).unwrap().iter().map(|it| it.state.name()).collect();
        format!("{}: {}", self.job(1).unwrap().state.name(), attempts.join(", "))
    }

    fn finish_snapshot(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        while self.snapshot_slice(50, &mut bytes) == Progress::More {}
        bytes
    }
}

/// MR-3
#[test]
fn only_one_of_two_concurrent_attempts_wins_and_is_counted() {
    let mut jobs = Jobs::with(spec("a", 1, 1));
    jobs.start("1-map-0.0", 1);
    jobs.run("1-map-0.1", 2, done());
    jobs.end("1-map-0.0", done());
    jobs.end("1-map-0.1", done());
    assert_eq!(jobs.states(), "running: stopped, won");
    assert_eq!(jobs.job(1).unwrap().counters["g"]["n"], 1);
}

/// MR-4
#[test]
fn losing_a_worker_discards_its_map_output_but_keeps_its_finished_reduces() {
    let mut jobs = Jobs::with(spec("a", 1, 2));
    jobs.run("1-map-0.0", 1, done());
    jobs.run("1-reduce-0.0", 1, done());
    jobs.start("1-reduce-1.0", 1);
    jobs.log(Command::LoseWorker(worker(1)));
    jobs.end("1-reduce-1.0", done());
    assert_eq!(jobs.states(), "running: output lost, won, lost");
}

/// MR-7
#[test]
fn a_record_is_skipped_after_two_failures_up_to_the_limit() {
    let mut spec = spec("a", 1, 0);
    spec.policy.map.skips_max = 2;
    spec.policy.map.failures_max = 1;
    let mut jobs = Jobs::with(spec);
    let steps: [(_, &[u64]); 7] = [
        (None, &[]),
        (Some(9), &[]),
        (Some(9), &[9]),
        (Some(4), &[9]),
        (Some(4), &[4, 9]),
        (Some(6), &[4, 9]),
        (Some(6), &[4, 9]),
    ];
    for (number, (record, skip)) in steps.into_iter().enumerate() {
        assert_eq!(jobs.job(1).unwrap().state, JobState::Running);
        jobs.run(&format!("1-map-0.{number}"), 1, failed(record));
        assert_eq!(jobs.job(1).unwrap().phase(Kind::Map).task(0).skip, skip);
    }
    assert_eq!(jobs.job(1).unwrap().state, JobState::Aborting);
}

#[test]
fn a_task_that_takes_down_every_worker_fails_its_job() {
    let mut jobs = Jobs::with(spec("a", 1, 0));
    for number in 0..ATTEMPTS_MAX {
        assert_eq!(jobs.job(1).unwrap().state, JobState::Running);
        jobs.start(&format!("1-map-0.{number}"), 1);
        jobs.log(Command::LoseWorker(worker(1)));
    }
    jobs.run("1-cleanup-0.0", 1, done());
    assert_eq!((jobs.job(1).unwrap().state, jobs.failed()), (JobState::Failed, 1));
}

#[test]
fn requests_are_deduplicated_and_limited() {
    let mut jobs = Jobs::with(spec("a", 0, 0));
    assert_eq!(jobs.submit(0, u64::MAX, spec("a", 0, 0)), Ok(1));
    let rival = JobSpec { token: "b".into(), ..spec("a", 0, 0) };
    assert_eq!(jobs.submit(0, u64::MAX, rival), Err(Rejection::OutputInUse(1)));
    let refusal = jobs.submit(0, u64::MAX, spec("b", 1, REDUCES_MAX + 1)).unwrap_err().to_string();
    assert_eq!(refusal, "the number of reduces is 5001, and must be from 0 to 5000");
    assert_eq!(jobs.kill(0, 1), Err(Rejection::TooLate(1)));
    assert_eq!(jobs.kill(0, 2), Err(Rejection::NoJob(2)));
    (1..ACTIVE_MAX)
        .for_each(|it| _ = jobs.submit(0, u64::MAX, spec(&it.to_string(), 1, 1)).unwrap());
    assert_eq!(jobs.submit(0, u64::MAX, spec("b", 1, 1)), Err(Rejection::Busy));
}

#[test]
fn the_history_drops_the_jobs_that_ended_first() {
    let mut jobs = Jobs::with(spec("long", 0, 0));
    for id in 2..200 {
        jobs.submit(0, u64::MAX, spec(&id.to_string(), 0, 0)).unwrap();
        jobs.run(&format!("{id}-commit-0.0"), 1, done());
    }
    jobs.run("1-commit-0.0", 1, done());
    assert_eq!((jobs.all().count(), jobs.states().as_str()), (HISTORY_JOBS_MAX, "succeeded: won"));
    assert_eq!(jobs.job(100), Err(Rejection::NoJob(100)));
}

#[test]
fn stderr_and_counters_of_an_attempt_are_truncated_to_their_limits() {
    let failure = TaskFailure { stderr: "é".repeat(9_000) + "end", ..TaskFailure::default() };
    let Ending::Failed(short) = Ending::Failed(failure).shortened() else { unreachable!() };
    assert!(short.stderr.len() <= STDERR_BYTES_MAX && short.stderr.ends_with("éend"));
    let counters = [("g".into(), (0..900).map(|it| (it.to_string(), it)).collect())].into();
    let short = Ending::Done { counters, ran_ms: 0, is_published: false }.shortened();
    assert!(matches!(short, Ending::Done { counters, .. } if counters["g"].len() == COUNTERS_MAX));
}

#[test]
fn a_job_must_fit_beside_the_running_ones_and_displaces_the_history() {
    let mut jobs = Jobs::default();
    let submit = |jobs: &mut Jobs, name, maps, limit: Option<u64>| {
        let proposal =
            Command::Submit(Box::new(spec(name, maps, 0))).to_proposal(NodeId(1), RequestId(1));
        let entry = limit.into_iter().fold(proposal, |it, limit| stamp(it, 0, limit));
        jobs.apply(LogIndex(jobs.applied() + 1), entry.command(), &mut Vec::new()).unwrap()
    };
    let stored = Command::Submit(Box::default()).to_proposal(NodeId(1), RequestId(1));
    assert!(stamp(stored, 0, 7).command()[9..].starts_with(br#"{"SubmitWithin":[7,{"token":"#));
    let limit = Some(40_000);
    assert_eq!(submit(&mut jobs, "a", 100, limit), Ok(1));
    // This number decides the results of stored entries.
    let too_large = Rejection::NoMemory { needed: 28_578, limit: 40_000 };
    assert_eq!(submit(&mut jobs, "b", 100, limit), Err(too_large));
    assert_eq!(submit(&mut jobs, "a", 100, limit), Ok(1), "a retry takes no memory");
    jobs.log(Command::Kill(1));
    jobs.run("1-cleanup-0.0", 1, done());
    assert_eq!(submit(&mut jobs, "b", 100, limit), Ok(2));
    assert_eq!(jobs.job(1), Err(Rejection::NoJob(1)));
    assert_eq!(
        submit(&mut jobs, "c", 100, None),
        Ok(3),
        "an entry without a limit is never refused"
    );
}

fn random_command(random: &mut Random) -> Command {
    let mut draw = |bound| random.below(bound);
    let job = 1 + draw(2);
    let kind = Kind::ALL[draw(4) as usize];
    let id = AttemptId { job, kind, task: draw(2) as u32, number: draw(3) as u32 };
    match draw(100) {
        0 => Command::Kill(job),
        1 => Command::LoseWorker(worker(draw(3))),
        2..5 => Command::LoseOutput(vec![id]),
        5..8 => Command::Submit(Box::new(spec(&draw(3).to_string(), 2, draw(3) as u32))),
        8..12 => Command::End(id, Ending::BadSegment(AttemptId { kind: Kind::Map, ..id })),
        12..25 => Command::End(id, failed(Some(draw(2)))),
        25..60 => Command::End(id, done()),
        _ => Command::Start(vec![Start { id, worker: worker(draw(3)), is_rack_local: false }]),
    }
}

/// MR-5
#[test]
fn a_snapshot_is_unaffected_by_commands_applied_after_it_starts() {
    for seed in 0..40 {
        let mut random = Random::new(seed);
        let mut jobs = Jobs::default();
        (0..seed * 20).for_each(|_| _ = jobs.log(random_command(&mut random)));
        let before = (jobs.totals, jobs.digest(), jobs.all().cloned().collect::<Vec<_>>());
        let pending = jobs.begin_digest();
        jobs.begin_snapshot();
        (0..50).for_each(|_| _ = jobs.log(random_command(&mut random)));
        let bytes = jobs.finish_snapshot();
        let copy = Jobs::restore(&mut &bytes[..]).unwrap();
        let finish = |pending| std::iter::repeat_with(pending).flatten().next();
        assert_eq!(finish(pending), finish(copy.begin_digest()), "seed {seed}");
        assert_eq!(
            before,
            (copy.totals, copy.digest(), copy.all().cloned().collect()),
            "seed {seed}"
        );
        let cut = random.below(bytes.len() as u64) as usize;
        assert!(Jobs::restore(&mut &bytes[..cut]).is_err(), "seed {seed}");
    }
}

/// The second attempt is in the format of level 3, which marks attempts in their split's rack.
#[test]
fn attempts_are_counted_by_their_distance_from_the_split() {
    let mut jobs = Jobs::with(spec("a", 3, 0));
    let json = r#"{"Start":[{"id":"1-map-0.0","worker":{"node":1,"session":7}},
        {"id":"1-map-1.0","worker":{"node":2,"session":7},"is_rack_local":true},
        {"id":"1-map-2.0","worker":{"node":3,"session":7}}]}"#;
    jobs.apply(LogIndex(2), &[&[1][..], &[0; 8], json.as_bytes()].concat(), &mut Vec::new());
    jobs.run("1-map-2.1", 1, done());
    jobs.begin_snapshot();
    let restored = Jobs::restore(&mut &jobs.finish_snapshot()[..]).unwrap();
    for jobs in [jobs, restored] {
        assert_eq!(jobs.job(1).unwrap().phase(Kind::Map).by_distance, [2, 1, 1]);
    }
}

/// The command fixture contains every kind of command. The snapshot fixture was taken after
/// applying them.
#[test]
fn the_commands_and_the_snapshot_of_format_1_are_read() {
    let mut replayed = Jobs::default();
    for (at, json) in (1u64..).zip(include_str!("../../formats/1/commands.jsonl").lines()) {
        let command = [&[1][..], &at.to_be_bytes(), json.as_bytes()].concat();
        replayed.apply(LogIndex(at), &command, &mut Vec::new());
    }
    let maps = "failed, failed, stopped, output lost, output lost, won";
    assert_eq!(replayed.states(), format!("committing: {maps}, failed, lost, won, running"));
    let restored = Jobs::restore(&mut &include_bytes!("../../formats/1/snapshot")[..]).unwrap();
    assert!(restored.all().eq(replayed.all()) && restored.totals == replayed.totals);
    assert_eq!(restored.job(2).unwrap().state, JobState::Killed);
}

/// The panic fails the replica. Skipping the entry would let it differ from those that can read it.
#[test]
#[should_panic(expected = "is not a command for jobs")]
fn an_entry_that_does_not_decode_is_not_skipped() {
    let entry = [&[1][..], &[0; 8], br#"{"Kill":"all"}"#].concat();
    Jobs::with(spec("a", 3, 0)).apply(LogIndex(2), &entry, &mut Vec::new());
}
