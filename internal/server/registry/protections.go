package registry

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
)

// protectionsFile is the file in the data directory that holds the protections of the registry that
// last ran there. It is missing if that registry had none.
const protectionsFile = "protections.json"

// protections are the settings that commands enforce even without the registry's configuration.
// A path to the configuration would not work across containers or in a copy.
type protections struct {
	Immutable   []policy.Immutable `json:"immutable,omitempty"`
	Quotas      []policy.Quota     `json:"quotas,omitempty"`
	KeepDeleted time.Duration      `json:"keepdeleted,omitempty"`
	// Retention is only previewed, because "garbage-collect --data" must delete no images.
	Retention []policy.Retention `json:"retention,omitempty"`
	// PublicCache can result from the flags of "serve", so it also binds commands that have a file.
	PublicCache exposure.Upstreams `json:"publiccache,omitempty"`
}

// ApplyProtections adds the immutable rules, the quotas, and keepdeleted that the registry has
// recorded in its data directory to the settings of a command. It keeps those that the environment
// has set. It does nothing if the settings come from a file, or if their Policy is nil.
func ApplyProtections(s *config.Settings) error {
	if s.Policy == nil {
		return nil
	}
	recorded, err := readProtections(s)
	if err != nil {
		return err
	}
	if len(s.Policy.Immutable) == 0 {
		s.Policy.Immutable = recorded.Immutable
	}
	if len(s.Policy.Quotas) == 0 {
		s.Policy.Quotas = recorded.Quotas
	}
	if s.Storage.KeepDeleted == 0 {
		s.Storage.KeepDeleted = recorded.KeepDeleted
	}
	return nil
}

// RecordedRetention returns the retention rules that the registry has recorded in its data
// directory, or nil if the settings come from a file.
func RecordedRetention(s *config.Settings) ([]policy.Retention, error) {
	recorded, err := readProtections(s)
	return recorded.Retention, err
}

// PublicUpstreams returns the upstreams of the public cache that last ran in the data directory, or
// else of the one that the settings describe.
func PublicUpstreams(s *config.Settings) exposure.Upstreams {
	// ApplyProtections reports an unreadable file, and its remedy is to rely on the configuration.
	if recorded, _ := protectionsIn(s.Storage.Embedded); len(recorded.PublicCache) > 0 {
		return recorded.PublicCache
	}
	return exposure.PublicUpstreams(s, s.Config.HTTP.Net, s.Config.HTTP.Addr)
}

func readProtections(s *config.Settings) (protections, error) {
	if s.File != "" {
		return protections{}, nil
	}
	return protectionsIn(s.Storage.Embedded)
}

func protectionsIn(dir string) (recorded protections, _ error) {
	if dir == "" {
		return recorded, nil
	}
	name := filepath.Join(dir, protectionsFile)
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return recorded, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &recorded)
	}
	if err != nil {
		return recorded, fmt.Errorf("cannot read the registry's rules from %s: %w; give the registry's configuration with --config", name, err)
	}
	return recorded, nil
}

// protectionsRecorder returns a function that stores the protections for ApplyProtections. Only the
// rules can change while the registry runs.
func protectionsRecorder(storage config.Parameters, public exposure.Upstreams, ownsDirectory func() bool, log *slog.Logger) func(*policy.Rules) {
	return func(rules *policy.Rules) {
		if !ownsDirectory() {
			return
		}
		p := protections{KeepDeleted: storage.KeepDeleted, PublicCache: public}
		if rules != nil {
			p.Immutable = rules.Immutable
			p.Quotas = rules.Quotas
			p.Retention = rules.Retention
		}
		if err := p.write(filepath.Join(storage.Embedded, protectionsFile)); err != nil {
			log.Warn("cannot store the rules in the data directory: commands need --config to obey them", "error", err)
		}
	}
}

// write leaves an up-to-date file alone, so that a start on a full disk needs no space for it.
func (p protections) write(name string) error {
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	old, err := os.ReadFile(name)
	isEmpty := string(text) == "{}"
	switch {
	case bytes.Equal(old, text), isEmpty && errors.Is(err, fs.ErrNotExist):
		return nil
	case isEmpty:
		return os.Remove(name)
	}
	return atomicfile.Write(name, text, 0o644)
}
