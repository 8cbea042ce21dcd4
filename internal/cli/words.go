package cli

import "strings"

// HasScheme reports whether an argument is a URL of any kind, rather than a path.
func HasScheme(source string) bool { return strings.Contains(source, "://") }
