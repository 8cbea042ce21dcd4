package configcmd

// The external tests use these names.

const CaKeySuffix = caKeySuffix

var ReadPublicKeys = readPublicKeys

const SingleGroupWarning = singleGroupWarning
