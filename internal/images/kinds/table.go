package kinds

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// These kinds are exported because a restore or an import needs to refer to them individually.
var (
	Purges = &Kind{Keys: []string{db.PurgedList}, Treatment: AsFacts, Name: "purges", Codec: purgeCodec, FromNewest: true, Decision: purgeOf}
	Pulls  = &Kind{Keys: []string{"pulled:"}, Treatment: AsFacts, Name: "pulls", Codec: copyRepositoryLists(db.PulledList), Hourly: true}
	Blocks = &Kind{
		Keys: []string{db.BlocksList}, Treatment: AsFacts, Name: "blocks", Codec: blockCodec, FromNewest: true, InLogins: true, Decision: blockOf, ListsProhibitions: true,
		InMixedParts: func(l *statefile.Line) bool { return l.Blocked != nil },
	}
	Tokens = &Kind{
		Keys: []string{"token:", db.TokensList, db.AccountsList, db.TeamsList}, Treatment: AsFacts, Name: "tokens", Codec: tokenCodec, FromNewest: true, InLogins: true,
		InMixedParts: func(l *statefile.Line) bool { return l.Token != nil },
	}
	Revocations = &Kind{
		Keys: []string{db.RevocationsList}, Treatment: AsFacts, Name: "token-revocations", Codec: copyLists(once), FromNewest: true,
		InLogins: true, Decision: revocationOf, ListsProhibitions: true,
	}
	Exceptions = &Kind{Keys: []string{db.ExceptionsList}, Treatment: AsFacts, Name: "exceptions", Codec: copyLists(once), FromNewest: true, OnlyNewest: true, InLogins: true}
	Findings   = &Kind{Keys: []string{"scan:", "scans:"}, Treatment: AsFacts, Name: "findings", Codec: findingCodec, Hourly: true, OfScans: true, FromNewest: true, Decision: findingsOf}
)

var listings = &Kind{Keys: []string{db.CatalogList, "manifests:", "tags:"}, Treatment: Derived}

// table classifies every record and list that a registry stores, by the prefix of its name.
var table = slices.Concat([]*Kind{
	{Keys: []string{"blob:", "member:", "manifest:", "tag:", "ballot:", "vote:"}, Treatment: WithImages},

	Purges,
	Blocks,
	{Keys: []string{db.DelayedList}, Treatment: AsFacts, Name: "delayed-tags", Codec: copyLists(once), FromNewest: true},
	// The images of a former proxy are backed up like pushed ones, so they need their marks.
	{Keys: []string{db.PrivateList}, Treatment: AsFacts, Name: "private-repositories", Codec: copyLists(once), FromNewest: true},
	Revocations,
	Tokens,
	{Keys: []string{db.TokenUsesList}, Treatment: AsFacts, Name: "token-uses", Codec: copyLists(once), Hourly: true, IsLastUse: true},
	{Keys: []string{db.AccountUsesList}, Treatment: AsFacts, Name: "account-uses", Codec: copyLists(once), Hourly: true, IsLastUse: true},
	{
		Keys: []string{"source:", db.FollowedList}, Treatment: AsFacts, Name: "followed", Codec: followedCodec,
		InMixedParts: func(l *statefile.Line) bool { return l.Followed != nil },
	},
	{Keys: []string{db.FollowedBlocksList}, Treatment: AsFacts, Name: "followed-blocks", Codec: copyLists(once), FromNewest: true, ListsProhibitions: true},
	{Keys: []string{"changes:", "differences:"}, Treatment: AsFacts, Name: "follow-decisions", Codec: copyLists(perSource), Hourly: true},
	{Keys: []string{db.ImportedList}, Treatment: AsFacts, Name: "imports", Codec: copyLists(once)},
	{Keys: []string{db.RetentionPauseKey}, Treatment: AsFacts, Name: "retention-pause", Codec: copyRecords(once)},
}, teamSettings(), []*Kind{
	{Keys: []string{db.RunningList}, Treatment: AsFacts, Name: "running", Codec: copyLists(once)},
	Pulls,
	{Keys: []string{"untagged:"}, Treatment: AsFacts, Name: "untagged-times", Codec: copyRepositoryLists(db.UntaggedList), Hourly: true},
	// The date of the first vulnerability scan must be restored. A pull rule that limits the
	// severity of vulnerabilities accepts an unscanned image only if the image predates the first
	// scan. Without the date, the rule would accept every unscanned image. The same holds for
	// images with an unsupported system, and the first report with a system.
	{Keys: []string{db.ScanningKey, db.CoverageKey}, Treatment: AsFacts, Name: "first-scan", Codec: copyRecords(once), FromNewest: true},
	{Keys: []string{db.FixesList}, Treatment: AsFacts, Name: "fix-dates", Codec: copyLists(once), Hourly: true, OfScans: true, FromNewest: true},
	Findings,
	// The withdrawals are saved second. A snapshot that is taken during a withdrawal then cannot
	// lack both the exception and its withdrawal.
	Exceptions,
	{
		Keys: []string{db.WithdrawalsList}, Treatment: AsFacts, Name: "exception-withdrawals", Codec: copyLists(once), FromNewest: true,
		InLogins: true, Decision: withdrawalOf, ListsProhibitions: true,
	},

	// The lists that index the records, the ledgers of quotas, and the schedule of garbage
	// collection.
	listings,
	{Keys: []string{"referrers:", "users:", "ledger:", "review:", "reaping:"}, Treatment: Derived},
	// The progress and the leases of background tasks, as well as documents that are cached from
	// OpenID providers.
	{Keys: []string{"bucket:", "resident:", "follower:", db.FollowProbeKey, "issuer:"}, Treatment: Derived},
	// The state of the storage itself.
	{Keys: []string{"cluster:", "clock:", "disk:", "routes:", "lastrun:", db.DowntimeKey, "elliptics-registry:"}, Treatment: Derived},

	// The bookkeeping of the pull-through cache: its lists of content, of withdrawn images, and of
	// absent attachments, and the name of its upstream.
	{Keys: []string{db.MirroredList, db.WithdrawnList, "absent:", db.OriginKey}, Treatment: Omitted},
	// Unfinished uploads, and the saved progress of tools such as the import from docker-registry
	// 0.9.
	{Keys: []string{"upload:", "memory:"}, Treatment: Omitted},
	// The state of users' sign-in sessions, and the secret that all registries share.
	{Keys: []string{db.SharedSecretKey, "signin:", "signout:"}, Treatment: Omitted},
	// The daily pull counts, which decide nothing.
	{Keys: []string{"pull-counts:"}, Treatment: Omitted},
	// The records of repository deletions, and the lists of what each deletion removed.
	{Keys: []string{"removal:", "removed:"}, Treatment: Omitted},
})
