// Package webhook sends the registry's events to HTTP endpoints: those of the configuration, and
// the webhooks of teams.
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
// an import or from a follower's first copy. The newest release has the latest push time.
package webhook
