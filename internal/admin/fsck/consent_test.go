package fsck

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

func TestConsentOfFlags(t *testing.T) {
	for flags, want := range map[Flags]check.Consent{
		{}:                          check.NoConsent,
		{Repair: true, Rate: 1}:     check.NoConsent,
		{Repair: true}:              check.ResumeAccess,
		{AcceptLoss: true}:          check.DiscardUnreadable,
		{AcceptLoss: true, Rate: 1}: check.DiscardUnreadable,
	} {
		assert.Equal(t, want, flags.Consent(), "%+v", flags)
	}
}
