package imagecmd

// The external tests use these names.

var ImageRows = imageRows
var WriteHistory = writeHistory
