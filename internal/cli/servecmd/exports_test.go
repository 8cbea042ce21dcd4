package servecmd

// The external tests use these names.

type MarkerFile = markerFile

var NodeAddress = nodeAddress
var PrintWelcome = printWelcome
var UnlessStopped = unlessStopped
