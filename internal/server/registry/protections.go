package registry

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
)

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
	text, err := datadir.Protections.Read(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return recorded, nil
	}
	if err == nil {
		err = datadir.Decode(text, &recorded)
	}
	if err == nil && recorded.isEmpty() {
		err = errors.New("it is damaged, because it holds no rule")
	}
	if err != nil {
		name := filepath.Join(dir, datadir.Protections.Name())
		return recorded, fmt.Errorf("cannot read the registry's rules from %s: %w; give the registry's configuration with --config, or restart the registry, which rewrites the file", name, err)
	}
	return recorded, nil
}

// recordProtections stores the protections for ApplyProtections. Only the rules can change while
// the registry runs.
func (h *Registry) recordProtections(rules *policy.Rules) {
	p := protections{KeepDeleted: h.Settings.Storage.KeepDeleted, PublicCache: h.publicCache}
	if rules != nil {
		p.Immutable = rules.Immutable
		p.Quotas = rules.Quotas
		p.Retention = rules.Retention
	}
	text, err := p.encode()
	if err == nil {
		err = h.Files.Set(datadir.Protections, text)
	}
	if err != nil {
		h.log.Warn("cannot store the rules in the data directory: commands need --config to obey them", "error", err)
	}
}

// encode returns nil if there are no protections, for which the file must be missing.
func (p *protections) encode() ([]byte, error) {
	if p.isEmpty() {
		return nil, nil
	}
	return datadir.Encode(p)
}

func (p *protections) isEmpty() bool {
	return len(p.Immutable)+len(p.Quotas)+len(p.Retention)+len(p.PublicCache) == 0 && p.KeepDeleted == 0
}
