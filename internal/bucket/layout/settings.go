package layout

import (
	"context"
	"errors"
	"slices"
)

// Settings is the part of a registry's configuration that its backup carries, so that an operator
// can rewrite a lost file. No program applies it.
type Settings struct {
	// YAML has the keys policy, bucket.history, bucket.local, and log.keep. It is empty if the
	// configuration had none of them.
	YAML string `json:"yaml,omitempty"`
	// Needs names the other sections to which the policy refers. They can hold secrets.
	Needs []string `json:"needs,omitempty"`
	// Setup is the value of the key setup, or of bucket.setup.
	Setup string `json:"setup,omitempty"`
}

// LastWithSettings returns the last of the entries that is readable and has Settings, or nil.
func (b *Bucket) LastWithSettings(ctx context.Context, entries []Entry) (*Snapshot, error) {
	for _, e := range slices.Backward(entries) {
		snapshot, err := b.ReadSnapshot(ctx, e.Name)
		switch {
		case errors.Is(err, ErrDamaged), errors.Is(err, ErrExpired):
		case err != nil:
			return nil, err
		case snapshot.Settings != nil:
			return snapshot, nil
		}
	}
	return nil, nil
}
