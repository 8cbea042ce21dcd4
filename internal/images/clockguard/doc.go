// Package clockguard keeps a clock that is wrong after a boot from destroying data. A registry
// cannot tell a wrong clock from downtime, so it waits for NTP whenever its clock disagrees with
// the time at which the storage was last used:
//
//   - After a gap, in which the clock has advanced by over an hour without a running registry,
//     cleanup pauses. Cleanup is the background work that deletes data because of its age.
//   - After downtime, which is a gap of days, clients also get time to pull their images again.
//   - If the lease of garbage collection is from the future at the start, changes are refused. A
//     new storage has no lease yet, so the collector's cursor stands in for it.
//
// Each wait is measured in uptime, on the monotonic clock. Every process counts for itself, and
// stores its timers for the next start.
package clockguard
