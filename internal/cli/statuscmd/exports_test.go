package statuscmd

// The external tests use these names.

var AskHealth = askHealth
var DiagnoseProcess = diagnoseProcess
var ExplainSilence = explainSilence
var SelfAddress = selfAddress
