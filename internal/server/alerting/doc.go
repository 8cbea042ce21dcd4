// Package alerting decides when the problems of the status are sent to the webhooks that ask for
// them. An alert is the state of one problem code for one endpoint.
//
// No message waits in a queue. Each round compares the status with the last message that each
// endpoint has accepted, and sends what is due, so a failing receiver later gets only the present
// state.
//
// The last messages are kept in memory, and merged with a record in the store whenever that
// answers. The record prevents duplicates after a restart and in a cluster, but sending never waits
// for it. Every member of a cluster runs the rounds, and each waits longer than the one before it,
// so it sends a message only if those have failed to.
package alerting
