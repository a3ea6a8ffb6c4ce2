// Turns the audit log's requests into sentences. This module does no I/O.

/**
 * @typedef {{ unix_ms: number, user: string, from: string | null, action: string, outcome: string }} Line
 * @typedef {{ text: string, many?: string }} Operation `many` names several such operations, with # for their number.
 */

const S3 = "/dashboard/s3/(\\S+)";

/** Each request's pattern, its sentence with the pattern's groups, and its plural. @type {[string, string, string?][]} */
const SENTENCES = [
  ["POST /drain/(\\d+)", "began to drain n$1", "began # drains"],
  ["DELETE /drain/(\\d+)", "stopped draining n$1"],
  ["POST /remove/(\\d+)", "removed n$1", "removed # nodes"],
  ["POST /demote/(\\d+)", "demoted n$1"],
  ["POST /lead/(\\d+)", "moved the leadership to n$1"],
  ["POST /restart/(\\d+)", "restarted n$1"],
  ["POST /restarts", "began a rolling restart"],
  ["DELETE /restarts", "cancelled a rolling restart"],
  ["POST /level/hold", "held the level"],
  ["POST /level/finish", "finished an upgrade"],
  ["POST /join( .*)?", "joined the cluster", "joined the cluster # times"],
  ["POST /invitations", "created an invitation", "created # invitations"],
  ["DELETE /invitations/(\\w+)", "revoked the invitation $1"],
  ["POST /authority/(\\w+)", "ran “authority $1”"],
  ["POST /clock/confirm/\\d+", "confirmed the cluster's time"],
  ["POST /skip/(\\w+)/(\\d+).*", "skipped entry $2 of $1"],
  ["POST /config ?(.*)", "changed the settings $1"],
  ["POST /users/([^/ ]+)/grant (.*)", "granted $1 $2"],
  ["POST /users/([^/ ]+)/revoke (.*)", "took $2 from $1"],
  ["POST /users/([^/ ]+)/rotate", "replaced the credentials of $1"],
  ["POST /users/([^/ ]+)/renew", "renewed the certificate of $1"],
  ["POST /users/([^/ ]+)/trust (.*)", "let $1 trust $2"],
  ["POST /users/([^/ ]+)/distrust (.*)", "ended the trust of $1 in $2"],
  ["POST /users/([^/ ]+)/logout", "ended the sessions of $1"],
  ["PUT /issuers/([^/ ]+) .*", "set the issuer $1"],
  ["DELETE /issuers/([^/ ]+)", "removed the issuer $1"],
  ["POST /users/([^/ ]+)/keys.*", "added an S3 key for $1"],
  ["DELETE /users/([^/ ]+)/keys/.*", "ended an S3 key of $1"],
  ["POST /users/([^/ ]+)( .*)?", "added the user $1", "added # users"],
  ["DELETE /users/([^/ ]+)", "removed the user $1", "removed # users"],
  ["POST /redis/instances/(\\S+)", "created the Redis instance $1"],
  ["PATCH /redis/instances/(\\S+)", "changed the Redis instance $1"],
  ["DELETE /redis/instances/(\\S+)", "deleted the Redis instance $1"],
  ["PUT /backup/schedule( .*)?", "set the backup schedule"],
  ["DELETE /backup/schedule", "removed the backup schedule"],
  ["POST /backup/schedule/run", "asked for a backup"],
  ["POST /backup/finished.*", "finished a backup", "finished # backups"],
  ["POST /dashboard/edits (?:put|set)_(key|znode) (.*)", "set the $1 $2", "made # edits"],
  ["POST /dashboard/edits create_znode (.*)", "created the znode $1", "made # edits"],
  ["POST /dashboard/edits delete_(key|znode) (.*)", "deleted the $1 $2", "made # edits"],
  ["POST /jobs( .*)?", "submitted a job", "submitted # jobs"],
  ["POST /jobs/(\\d+)/kill", "killed job $1"],
  [`PUT ${S3} CreateBucket`, "created the bucket $1", "created # buckets"],
  [`DELETE ${S3} DeleteBucket`, "deleted the bucket $1", "deleted # buckets"],
  [`PUT ${S3} PutBucketVersioning.*`, "changed the versioning of $1"],
  [`PUT ${S3} PutObject`, "uploaded $1", "uploaded # objects"],
  [`GET ${S3} GetObject.*`, "downloaded $1", "downloaded # objects"],
  [`DELETE ${S3} DeleteObject versionId.*`, "deleted a version of $1", "deleted # versions"],
  [`DELETE ${S3} DeleteObject`, "deleted $1", "deleted # objects"],
  [`POST ${S3}/link/\\d+`, "shared $1", "shared # objects"],
];
const PATTERNS = SENTENCES.map(([pattern]) => new RegExp(`^${pattern}$`, "s"));

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @param {Line} line */
export function hasSucceeded({ outcome }) {
  return /^(2\d\d|ok)$/i.test(outcome);
}

/** What a request does, or `undefined` for one that is only a step, such as a login or a part of a backup. @param {string} action @returns {Operation | undefined} */
export function describe(action) {
  const at = PATTERNS.findIndex((pattern) => pattern.test(action));
  if (at < 0) return undefined;
  const [, sentence, many] = SENTENCES[at];
  const text = action.replace(PATTERNS[at], sentence);
  return { text: action.includes(" /dashboard/s3/") ? decoded(text) : text, many };
}

/** The beginnings of the requests whose sentences have this text. @param {string} text */
export function requestsCalled(text) {
  return SENTENCES.flatMap(([pattern, sentence]) => (sentence.includes(text) ? pattern.match(/^[\w /]*/) ?? [] : []));
}
