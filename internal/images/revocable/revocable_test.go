package revocable_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/logins"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	imagestest.Main(m)
}

func newStore(t *testing.T) *images.Store {
	return imagestest.NewStore(t, kvtest.NewMem(1), db.Options{})
}

// add stores an entry whose name is valid for every kind, and returns that name.
func add(t *testing.T, records *store.Records, k *revocable.Kind, ts format.Timestamp) string {
	name := revocable.NewID() + " " + revocable.NewID() + " {}"
	require.NoError(t, records.Append(t.Context(), k.List, format.Add(name, ts)))
	return name
}

func isListed(t *testing.T, records *store.Records, k *revocable.Kind, name string) bool {
	list, err := records.List(t.Context(), k.List)
	require.NoError(t, err)
	return list.Has(name)
}

func TestEndDropsEntryFromAClockThatIsAhead(t *testing.T) {
	for k := range revocable.All() {
		records := newStore(t).Records()
		name := add(t, records, k, records.Now()+format.Timestamp(time.Hour))
		require.NoError(t, k.End(t.Context(), records, nil, name))
		require.False(t, isListed(t, records, k, name), k.List)
	}
}

func TestImportOfLoginsDropsWhatItsRevocationsEnd(t *testing.T) {
	for k := range revocable.All() {
		s := newStore(t)
		records := s.Records()
		kept, ended := add(t, records, k, records.Now()), add(t, records, k, records.Now())
		require.NoError(t, records.Append(t.Context(), db.RevocationsList, format.Add(k.ID(ended), records.Now())))
		_, err := logins.Import(t.Context(), s, new(kinds.Logins))
		require.NoError(t, err)
		require.True(t, isListed(t, records, k, kept), k.List)
		require.False(t, isListed(t, records, k, ended), k.List)
	}
}

func TestImportOfLoginsNeedsEveryListIntact(t *testing.T) {
	for k := range revocable.All() {
		r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		add(t, r.Records(), k, r.Records().Now())
		r.Groups.FlipLastBit(k.List)
		_, err := logins.Import(t.Context(), r.Another(r.Groups), new(kinds.Logins))
		require.ErrorIs(t, err, store.ErrListDamaged, k.List)
	}
}

// acceptLoss damages a kind's list together with the revocations, and repairs both.
func acceptLoss(t *testing.T, r *imagestest.Registry, k *revocable.Kind) {
	for _, list := range []string{k.List, db.RevocationsList} {
		require.NoError(t, r.Records().Append(t.Context(), list, format.Add("lost", r.Records().Now())))
		r.Groups.FlipLastBit(list)
	}
	r.Store = r.Another(r.Groups)
	r.Fsck(true, func(opt *integrity.Options) { opt.Consent = check.DiscardUnreadable })
	require.Empty(t, r.Fsck(false))
}

func TestAcceptedLossKeepsOnlyRestrictions(t *testing.T) {
	for k := range revocable.All() {
		if k.Name == "team-example" {
			continue // The kind of export_test.go has no schema.
		}
		restricts := k.Restriction != ""
		require.Equal(t, restricts, schema.Of(k.List).RevokedBy == "", "%s needs RevokedBy in package schema, unless it restricts", k.List)
		if k == revocable.Accounts || k == revocable.Teams {
			continue // See the next test.
		}
		r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		name := add(t, r.Records(), k, r.Records().Now())
		acceptLoss(t, r, k)
		require.Equal(t, k == revocable.TeamImmutable, isListed(t, r.Records(), k, name), k.List)
	}
}

func TestAcceptedLossLocksAccountsAndEndsRoles(t *testing.T) {
	for _, k := range []*revocable.Kind{revocable.Accounts, revocable.Teams} {
		ctx, r := t.Context(), imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		_, code, err := accounts.New(r.Records()).Invite(ctx, "ann", "root", nil, false)
		require.NoError(t, err)
		_, err = accounts.New(r.Records()).Accept(ctx, code, "a long s3cr3t")
		require.NoError(t, err)
		shop, err := teams.New(r.Records()).Create(ctx, "teams/shop")
		require.NoError(t, err)
		require.NoError(t, teams.New(r.Records()).SetRole(ctx, shop, policy.User{Name: "bob"}, policy.Lead))

		acceptLoss(t, r, k)
		people, err := accounts.New(r.Records()).Read(ctx)
		require.NoError(t, err)
		require.NotNil(t, people.Find("ann"), k.List)
		require.Equal(t, k == revocable.Accounts, people.Find("ann").Credential() == "", k.List)
		all, err := teams.New(r.Records()).Read(ctx)
		require.NoError(t, err)
		shop = all.Find("shop")
		require.Equal(t, k == revocable.Teams, shop == nil || len(shop.Members) == 0, k.List)
	}
}
