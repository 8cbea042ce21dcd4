// Package traffic finds problems in the requests of clients. Package failure defines habits,
// regressions, and when a failure is persistent.
//
// Failures counts facts: 5xx and incomplete responses, full quotas, and logged errors. It therefore
// reports causes that no check knows. Clients' mistakes and canceled requests never count.
//
// The other observers infer, because some accidents look like a client's mistake:
//
//   - refusals reports a request that has worked in the last week, and now always gets a 4xx
//     status. It cannot tell an accident from an intended change; see status.notices.
//   - lockout reports changed access rules that deny most requests, from several logins.
//   - abandonedUploads reports uploads whose data never arrives, as behind a proxy's size limit.
//   - addresses tests http.host and the token server if clients do not return from there.
//   - formerSettings reports a section that has disappeared from the configuration.
//
// Evidence that a stranger can produce alone, such as a forged token or a failed TLS handshake, is
// only a notice unless the registry's own test confirms it.
//
// Add no more inference, because it raises false alarms. A failure that only a client can see
// belongs in package probe.
package traffic
