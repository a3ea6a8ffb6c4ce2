//! Message-level tests of the Clerk.

use super::*;
use crate::messages::etcdserverpb as pb;

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

struct Fixture {
    clerk: Clerk,
    now: Time,
    /// The destination, attempt and tag of each call sent.
    sent: Vec<(NodeId, Attempt, Option<Tag>)>,
    replies: Vec<ClerkReply>,
}

impl Fixture {
    fn new() -> Self {
        let clerk = Clerk::new(MEMBERS.to_vec(), ClientId(42));
        Self { clerk, now: Time::from_millis(1), sent: Vec::new(), replies: Vec::new() }
    }

    fn step(&mut self, input: Input<Clerk>) {
        let mut out = Vec::new();
        self.clerk.step(self.now, input, &mut out);
        for output in out {
            match output {
                Output::Send { to, message: ClerkMessage::Call { attempt, tag, .. }, .. } => {
                    self.sent.push((to, attempt, tag));
                }
                Output::Reply { reply, .. } => self.replies.push(reply),
                _ => panic!("a Clerk sends and tells"),
            }
        }
    }

    fn ask(&mut self, id: u64, request: Request) {
        let timeout = Duration::from_secs(30);
        self.step(Input::Requested(ClerkRequest { id: ClerkRequestId(id), request, timeout }));
    }

    fn answer(&mut self, nth: usize, result: Result<Response, Refusal>) {
        let (from, attempt, _) = self.sent[nth];
        let result = result.map(Box::new);
        self.step(Input::Received { from, message: ClerkMessage::Answer { attempt, result } });
    }

    fn pass(&mut self, duration: Duration) {
        self.now += duration;
        self.step(Input::Wake);
    }

    fn to(&self) -> Vec<u64> {
        self.sent.iter().map(|(to, ..)| to.0).collect()
    }

    fn last_tag(&self) -> (u64, u64) {
        let tag = self.sent.last().and_then(|(.., tag)| *tag).expect("a numbered call");
        (tag.sequence.0, tag.unacknowledged.0)
    }
}

fn put() -> Request {
    Request::Put(pb::PutRequest { key: "k".into(), ..Default::default() })
}

fn done() -> Result<Response, Refusal> {
    Ok(Response::Done(pb::ResponseHeader::default()))
}

/// Returns a fixture in which the client id is already registered.
fn open() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.ask(1, put());
    fixture.answer(0, done());
    fixture.answer(1, done());
    assert_eq!(fixture.replies.len(), 1);
    fixture.sent = Vec::new();
    fixture.replies = Vec::new();
    fixture
}

/// KV-4: the Clerk registers its client id before the first write. Reads do not need a client id.
#[test]
fn a_client_id_is_opened_before_the_first_write() {
    let mut fixture = Fixture::new();
    fixture.ask(1, Request::Range(pb::RangeRequest { key: "k".into(), ..Default::default() }));
    fixture.ask(2, put());
    assert_eq!(fixture.sent.len(), 2, "the read, and the opening; the write waits");
    fixture.answer(1, done());
    assert_eq!(fixture.last_tag(), (1, 1));
}

/// KV-3: after a timeout, a lost connection or an "unavailable" error, the Clerk retries a write on
/// another member. The retry uses the same sequence number.
#[test]
fn a_write_is_repeated_until_it_is_answered() {
    let mut fixture = open();
    fixture.ask(2, put());
    fixture.pass(SILENCE);
    fixture.step(Input::MemberLost { member: NodeId(2) });
    fixture.pass(Duration::ZERO);
    fixture.answer(2, Err(Refusal::NoLeader));
    fixture.pass(RETRY_DELAY);
    assert_eq!(fixture.to(), [1, 2, 3, 1]);
    assert!(fixture.sent.iter().all(|(.., tag)| *tag == fixture.sent[0].2), "{:?}", fixture.sent);
    fixture.answer(1, done());
    assert_eq!(fixture.replies, [], "an attempt that was given up");
    fixture.answer(3, done());
    assert!(matches!(fixture.replies[..], [ClerkReply { answer: Answer::Done(_), .. }]));
}

/// KV-3: the Clerk prefers the member that answered last.
#[test]
fn the_member_that_answers_is_remembered() {
    let mut fixture = open();
    fixture.ask(2, put());
    fixture.pass(SILENCE);
    fixture.answer(1, done());
    fixture.ask(3, put());
    assert_eq!(fixture.to(), [1, 2, 2]);
}

/// KV-4: the Clerk acknowledges the responses it has received.
#[test]
fn writes_acknowledge_the_answers_received_so_far() {
    let mut fixture = open();
    fixture.ask(2, put());
    fixture.ask(3, put());
    assert_eq!(fixture.last_tag(), (3, 2));
    fixture.answer(1, done());
    fixture.ask(4, put());
    assert_eq!(fixture.last_tag(), (4, 2), "2 is not answered yet");
    fixture.answer(0, done());
    fixture.ask(5, put());
    assert_eq!(fixture.last_tag(), (5, 4));
}

/// KV-4: when the client id expires, a write that was sent only once is retried under a new id. If
/// the write was sent more than once, its outcome is reported as unknown.
#[test]
fn an_expired_id_makes_repeated_writes_unknown() {
    let mut fixture = open();
    let first = fixture.clerk.client();
    fixture.ask(2, put());
    fixture.pass(SILENCE);
    fixture.ask(3, put());
    fixture.answer(1, Err(Refusal::ClientUnknown));
    assert_eq!(fixture.replies, [ClerkReply { id: ClerkRequestId(2), answer: Answer::Unknown }]);
    fixture.answer(2, Err(Refusal::ClientUnknown));
    assert_ne!(fixture.clerk.client(), first);
    fixture.answer(3, done());
    assert_eq!(fixture.last_tag(), (1, 1));
    fixture.answer(4, done());
    assert_eq!(fixture.replies.len(), 2);
}

/// KV-9: a rejection is passed to the caller unchanged.
#[test]
fn a_refusal_is_final() {
    let mut fixture = open();
    fixture.ask(2, put());
    fixture.answer(0, Err(Refusal::LeaseNotFound));
    assert_eq!(
        fixture.replies,
        [ClerkReply { id: ClerkRequestId(2), answer: Answer::Refused(Refusal::LeaseNotFound) }]
    );
}

/// KV-4: if a write is rejected because a user was modified, the store permanently rejects that
/// write's sequence number. The Clerk therefore retries with a new number.
#[test]
fn a_write_with_a_stale_auth_revision_is_retried_with_a_new_sequence_number() {
    let mut fixture = open();
    fixture.ask(2, put());
    assert_eq!(fixture.last_tag(), (2, 2));
    fixture.answer(0, Err(Refusal::AuthOldRevision));
    assert_eq!((fixture.last_tag(), fixture.replies.len()), ((3, 3), 0));
    fixture.answer(1, done());
    assert!(matches!(fixture.replies[..], [ClerkReply { answer: Answer::Done(_), .. }]));
}

/// KV-4: an authentication failure on a retry does not prove that the earlier attempt failed.
#[test]
fn a_retried_write_with_an_invalid_auth_token_has_an_unknown_outcome() {
    for (repeated, answer) in
        [(false, Answer::Refused(Refusal::InvalidAuthToken)), (true, Answer::Unknown)]
    {
        let mut fixture = open();
        fixture.ask(2, put());
        if repeated {
            fixture.pass(SILENCE);
        }
        fixture.answer(usize::from(repeated), Err(Refusal::InvalidAuthToken));
        assert_eq!(fixture.replies, [ClerkReply { id: ClerkRequestId(2), answer }]);
    }
}

/// KV-4: if the first attempt at a write is refused because the disks are full, the write fails. If
/// a retry is refused for that reason, an earlier attempt may have been applied, so the Clerk keeps
/// trying until it learns the outcome or times out.
#[test]
fn a_full_disk_refuses_a_first_attempt_but_not_a_retried_write() {
    let mut fixture = open();
    fixture.ask(2, put());
    fixture.answer(0, Err(Refusal::NoRoom));
    assert_eq!(
        fixture.replies,
        [ClerkReply { id: ClerkRequestId(2), answer: Answer::Refused(Refusal::NoSpace) }]
    );
    for known in [true, false] {
        let mut fixture = open();
        fixture.ask(2, put());
        fixture.pass(SILENCE);
        fixture.answer(1, Err(Refusal::NoRoom));
        assert_eq!(fixture.replies, []);
        fixture.pass(RETRY_DELAY);
        if known {
            fixture.answer(2, done());
            assert!(matches!(fixture.replies[..], [ClerkReply { answer: Answer::Done(_), .. }]));
        } else {
            fixture.pass(Duration::from_secs(30));
            assert_eq!(
                fixture.replies,
                [ClerkReply { id: ClerkRequestId(2), answer: Answer::Unknown }]
            );
        }
    }
}

/// KV-3: some servers, such as etcd, do not support sequence numbers. On such a server, writes fail
/// after one attempt and have no effect.
#[test]
fn writes_are_refused_if_the_server_does_not_support_client_ids() {
    let mut fixture = Fixture::new();
    fixture.ask(1, put());
    fixture.ask(2, put());
    fixture.answer(0, Err(Refusal::CallsNotCounted));
    assert_eq!(fixture.sent.len(), 1);
    let refused = |id| ClerkReply {
        id: ClerkRequestId(id),
        answer: Answer::Refused(Refusal::CallsNotCounted),
    };
    assert_eq!(fixture.replies, [refused(1), refused(2)]);
    assert_eq!(fixture.clerk.pending_requests(), 0);
}

/// KV-3: when a write times out, its outcome is unknown if it has been sent. If it was never sent,
/// it is reported as refused.
#[test]
fn sent_and_queued_writes_time_out() {
    let mut fixture = open();
    (0..=WRITES_MAX).for_each(|n| fixture.ask(2 + n, put()));
    assert_eq!(fixture.sent.len() as u64, WRITES_MAX);
    fixture.pass(Duration::from_secs(31));
    let unknown =
        fixture.replies.iter().filter(|replies| replies.answer == Answer::Unknown).count();
    assert_eq!((unknown as u64, fixture.replies.len() as u64), (WRITES_MAX, WRITES_MAX + 1));
    assert_eq!(fixture.clerk.pending_requests(), 0);
}
