package plan_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

func TestRemovingApproversEndsTheirExceptions(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	image := w.image("shop/api", "1")
	w.run(running.Image{Repository: "shop/api", Reference: "1"})
	rules := func(approvers string) string {
		return "signatures: [{name: release, file: " + w.signers["release"].KeyFile + "}]\n" +
			"policy: {access: [], pull: [{name: signed, repositories: ['**'], signers: [release], mode: enforce" + approvers + "}]}"
	}
	w.apply(rules(", approvers: [alice]"))
	approved := exceptions.Exception{Rule: "signed", Repository: "shop/api", Target: string(image.Digest), Reason: "an emergency"}
	_, err := exceptions.Approve(t.Context(), w.Store, approved, 30*24*time.Hour)
	require.NoError(t, err)

	p := w.plan(w.request(rules(", approvers: [alice, bob]")))
	require.Zero(t, p.Losses)
	require.Contains(t, p.NotChecked, "who may approve exceptions to pull rules")
	want := `pull: rule "signed" refuses shop/api:1, which runs in production (it is not signed by release)`
	require.Equal(t, []string{want, `pull: rule "signed" no longer lets alice approve exceptions`}, summaries(w.plan(w.request(rules("")))))
}
