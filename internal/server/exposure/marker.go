package exposure

import (
	"cmp"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

// Marker records what has ever protected a store. The zero value is that of a new store.
type Marker struct {
	Logins bool `json:"logins"`
	// Rules is true without Logins if the store has only received teams from a backup.
	Rules bool `json:"rules"`
	// HadVariable is true if REGISTRY_AUTH=none was set at the last start with logins. The variable
	// is then a leftover, which says nothing about their removal.
	HadVariable bool `json:"variable"`
	// Setup is the value from "init" in the last configuration that had one.
	Setup string `json:"setup,omitempty"`
}

// parseMarker takes any text that is not a marker for evidence of logins. That covers damage, and
// the word "required" that earlier versions stored on groups.
func parseMarker(text []byte) (m Marker, isIntact bool) {
	if datadir.Decode(text, &m) == nil && (m.Logins || m.Rules) {
		return m, true
	}
	return Marker{Logins: true}, false
}

func (m Marker) encode() []byte {
	text, _ := datadir.Encode(m) // Booleans and strings always have an encoding.
	return text
}

// after returns the marker of the store once it has been served with the given settings.
func (m Marker) after(s *config.Settings) Marker {
	if !s.HasLogins() {
		return m
	}
	return Marker{
		Logins: true, Rules: m.Rules || s.Policy.Access != nil, HadVariable: s.AuthNone.InVariable,
		Setup: cmp.Or(s.Config.SetupValue(), m.Setup),
	}
}

// Check returns a Refusal if the settings have lost the store's logins or its access rules.
func (m Marker) Check(s *config.Settings) error {
	const lostLogins = "this store has had logins, but the configuration has none; to keep them, start with the configuration that has them, " +
		`as in "serve --config config.yml"; to open the store to everyone, `
	switch {
	case s.HasLogins():
		return cmp.Or(m.checkRules(s), m.checkSetup(s))
	case !m.Logins, s.AuthNone.InFile:
		return nil
	case m.HadVariable:
		return Refusal(lostLogins + `write "auth: none" in the configuration file, because REGISTRY_AUTH=none was already set beside the logins`)
	case !s.AuthNone.InVariable:
		return Refusal(lostLogins + `set "auth: none" or REGISTRY_AUTH=none`)
	}
	return nil
}

func (m Marker) checkRules(s *config.Settings) error {
	auth := &s.Config.Auth
	if !m.Rules || s.Policy.Access != nil || auth.Token != nil { // A token server has its own rules.
		return nil
	}
	grants := "push: [users], delete: [users], admin: [users]"
	if auth.Type() == "" { // A client certificate names no user.
		grants = "push: [anonymous], delete: [anonymous]"
	}
	return Refusal(fmt.Sprintf("this store has had access rules, but the configuration has none; to keep them, restore policy.access; "+
		`to give every login full access, write this rule there: {name: everything, repositories: ["**"], %s}`, grants))
}

// checkSetup refuses a new file from "init", whose default rules may open what the store's rules
// have protected. It ignores bucket.setup, whose files are older than Marker.Setup.
func (m Marker) checkSetup(s *config.Settings) error {
	if !m.Rules || s.Config.Setup == "" || s.Config.Setup == m.Setup {
		return nil
	}
	source := "the earlier file"
	if url := s.Config.Bucket.URL; url != "" {
		source += fmt.Sprintf(`, or from the output of "bucket policy %s"`, url)
	}
	return Refusal(`this store has had access rules, but has no record of this configuration, which may be a new one from "init" without them; ` +
		"copy any missing rules from " + source + `, and remove the key "setup" once the file is right`)
}

// CheckReload returns a Refusal if a reloaded configuration has lost the access rules of the
// running one, and a restart would refuse it too.
func CheckReload(running, reloaded *config.Settings) error {
	if running.Policy.Access == nil {
		return nil
	}
	return Marker{}.after(running).Check(reloaded)
}
