// Package webhook sends the registry's events to HTTP endpoints: those of the configuration, and
// the webhooks of teams.
//
// Each webhook has a queue, which outlives the endpoint that sends its events. The journal keeps a
// copy of all queues in the data directory, without the events of pulls and blobs.
//
// An event that a start has read from the journal is restored. It holds back its queue until
// Notifier.Resume has checked that it would not deploy an old release.
package webhook
