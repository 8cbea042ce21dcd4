package config

import "github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"

// DataDirectoryIn returns storage.elliptics.embedded of a configuration file, or "" if that cannot
// be read. Unlike Load, it works away from the server, where the files that the configuration names
// are missing.
func DataDirectoryIn(file string) (dir string) {
	text, err := yamldoc.ReadFile(file)
	if err != nil {
		return ""
	}
	root, err := yamldoc.Parse(text)
	if err != nil {
		return ""
	}
	section := yamldoc.Get(yamldoc.Get(root, "storage"), Name)
	if err := setPath(&dir, yamldoc.Get(section, "embedded")); err != nil {
		return ""
	}
	return dir
}
