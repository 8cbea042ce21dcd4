package images

import "github.com/elliptics-registry/elliptics-registry/internal/images/db"

// ByDistribution is the pseudo user name of the content that a registry has imported from the
// volume of the Distribution registry that it replaces.
const ByDistribution = "(distribution)"

// IsImporter reports whether a user name stands for an import, or for the takeover of a volume.
func IsImporter(user string) bool { return user == db.ByImport || user == ByDistribution }
