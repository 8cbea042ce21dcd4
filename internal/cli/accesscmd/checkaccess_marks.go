package accesscmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// storedMarks is a policy.FormerCache that opens the storage only if an answer depends on it.
type storedMarks struct {
	cmd      *cobra.Command
	settings *config.Settings
	answers  map[string]bool
}

func (m *storedMarks) MayBePrivate(repository string) bool {
	isPrivate, isKnown := m.answers[repository]
	if isKnown || !hasStorage(m.settings) {
		return isPrivate
	}
	err := local.WithStorage(m.cmd, m.settings, func(s *backend.Storage) error {
		all, err := images.New(s.Store(), images.Options{})
		if err != nil {
			return err
		}
		isPrivate = mirror.NewFormer(all, m.cmd.Context).MayBePrivate(repository)
		return nil
	})
	if err != nil {
		m.cmd.PrintErrln("warning: cannot check whether the repository was cached as private:", err)
	}
	m.answers[repository] = isPrivate
	return isPrivate
}

// CheckKnown never fails, because MayBePrivate prints a warning instead.
func (*storedMarks) CheckKnown(string) error { return nil }
