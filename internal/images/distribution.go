package images

// ByDistribution is the pseudo user name of the content that a registry has imported from the
// volume of the Distribution registry that it replaces.
const ByDistribution = "(distribution)"
