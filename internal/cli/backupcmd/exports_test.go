package backupcmd

// The external tests use these names.

var ImportStage = importStage
var PrintImported = printImported

type SnapshotEntry = snapshotEntry
