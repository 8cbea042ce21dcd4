package target

// The external tests use these names.

var PodmanAuthFiles = podmanAuthFiles
