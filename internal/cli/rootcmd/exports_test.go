package rootcmd

// The external tests use these names.

var FlagConditions = flagConditions
var TranslateOldArguments = translateOldArguments

type UnusedFlags = unusedFlags
