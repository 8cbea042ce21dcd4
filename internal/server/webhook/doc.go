// Package webhook sends the registry's events to HTTP endpoints: those of the configuration, and
// the webhooks of teams. It also delivers the messages of package alerting, which have no queue.
//
// Each webhook has a queue, which outlives the endpoint that sends its events. The journal keeps a
// copy of all queues on the disk, without the events of pulls and blobs.
//
// A crash can separate the write of a tag from that of its event. A request therefore first adds an
// intent to the journal, and closes it together with its events.
//
// The events and the open intents that a start has read from the journal are restored. They hold
// back their queue until Notifier.Resume has compared them with the storage. It drops the events
// that would deploy an old release, and announces tags, which means that it queues new events for
// them.
//
// A release is a tag that the webhook selects, unless it is attached to an image, or has come from
// an import or from a follower's first copy. The newest release has the latest push time,
// which an undelete keeps.
//
// # What a start does
//
// A start announces only tags that exist and are not blocked. On shared storage, which means in a
// cluster and on groups, another machine may have sent later events, so its rules differ:
//
//   - After an interrupted push, copy, or undelete, a single server announces the tags that the
//     request's user has set in that repository since the request began, in their order. On shared
//     storage, it announces the newest release, if the user has set a release since then.
//   - A repository with restored events may have a later release without an event, as after a local
//     command or a full queue. A single server sends the events, and then announces the newest
//     release. On shared storage, it drops the older events first. A deleted or blocked release has
//     that effect too, although a deleted tag can be missed if its last push was conditional or
//     changed nothing.
//   - If a tag has moved or gone without a later event, its events are dropped.
//   - If a repository's tags are damaged, nothing is announced. A single server sends the events,
//     whereas on shared storage, those of the repository's releases are dropped.
//
// After a stop of more than an hour, and in a passive registry, the restored events and the tags of
// the open intents count as lost. A start that fails before it has checked them does not end the
// stop. For a webhook that is removed, disabled, stopped, or has another format, only its restored
// events are counted. If the bucket is unreachable for the first minute, the registry takes itself
// for current.
//
// # The journal
//
// Events are written before the client gets its response, and synced within two seconds. A request
// waits at most 100 ms for the journal in total. An event takes about 350 bytes more there than in
// its queue. The file is rewritten when it exceeds twice the size of its waiting events by 1 MiB,
// and stops growing at 32 MiB beyond that. After damage, the log counts the damaged lines, which
// can be more or fewer than the lost events.
package webhook
