// Package traffic finds problems in the requests of clients. It counts the requests that fail, and
// notices when the registry refuses what used to work. Package failure defines habits and
// regressions.
package traffic
