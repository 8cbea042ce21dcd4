package schema

var table = []*List{
	// Indexes.
	{Prefix: "catalog:", IsIndex: true, Effect: "the repositories cannot be listed"},
	{Prefix: "tags:", Scope: Repository, IsIndex: true, Effect: "the repository's tags cannot be listed"},
	{Prefix: "manifests:", Scope: Repository, IsIndex: true, Effect: "the repository cannot be followed or cleaned up"},
	{Prefix: "referrers:", Scope: Object, IsIndex: true, Effect: "the image's signatures and other attachments cannot be listed"},
	{Prefix: "users:", Scope: Object, IsIndex: true, Effect: "the layer or manifest cannot be deleted"},
	{Prefix: "ledger:", Scope: Object, Tolerated: true, IsIndex: true, Effect: "the quota may be miscounted"},
	{Prefix: "review:", Scope: Object, Tolerated: true, IsIndex: true, Effect: "some garbage may not be collected"},
	{Prefix: "purged:", Tolerated: true, IsIndex: true, Effect: "the backup may miss a recent purge"},
	{Prefix: "tokens:", Tolerated: true, IsIndex: true, Effect: "some tokens may work without being listed"},
	{Prefix: "followed:", Tolerated: true, IsIndex: true, Effect: "some followed repositories may not be updated"},

	// Grants and prohibitions.
	{
		Prefix: "blocks:",
		Effect: "mirrored images cannot be pulled, and a blocked image that was pushed may be served",
		Loss:   "an image whose block is lost can be pulled again, so review the blocks",
	},
	{
		Prefix: "followed-blocks:",
		Effect: "an image that the source of its repository blocks may be served",
		Loss:   "an image whose block is lost can be pulled again, unless its source still names it",
	},
	{
		Prefix: "accounts:", RevokedBy: "token-revocations:",
		Effect: "accounts cannot log in",
		Loss:   "an account whose entries are lost must be invited or reset",
	},
	{
		Prefix: "teams:", RevokedBy: "token-revocations:",
		Effect: "teams grant nothing",
		Loss:   "a team or a member whose entries are lost must be added again",
	},
	{
		Prefix: "team-immutable:",
		Effect: "no tag of a team can be moved or deleted",
		Loss:   "a team's tags can change if their rule is lost, so have each team review its immutability rules",
	},
	{
		Prefix: "team-webhooks:", RevokedBy: "token-revocations:",
		Effect: "the webhooks of teams send nothing",
		Loss:   "a team's webhook whose entry is lost must be added again",
	},
	{
		Prefix: "token-revocations:",
		Effect: "accounts cannot log in, teams grant nothing, and tokens cannot be imported",
		Loss:   "an old export can bring back an account or token whose revocation is lost",
	},
	{
		Prefix: "exceptions:", Tolerated: true, RevokedBy: "exception-withdrawals:",
		Effect: "no approved exception applies",
		Loss:   "an exception whose entry is lost must be approved again",
	},
	{
		Prefix: "exception-withdrawals:", Tolerated: true,
		Effect: "no approved exception applies",
		Loss:   "an older copy of the registry can keep an exception whose withdrawal is lost",
	},
	{
		Prefix: "delayed:", Tolerated: true,
		Effect: "new delayed tags cannot be pulled",
		Loss:   "a delayed tag whose entries are lost counts as new, unless it is cached",
	},
	{
		Prefix: "private:", Tolerated: true,
		Effect: "the cache serves only the repositories that are listed as private, or that upstream shows to be public",
		Loss:   "a private repository that is no longer listed can be pulled again if its mark is lost, so delete such repositories",
	},
	{
		Prefix: "scans:", Scope: Repository, Tolerated: true,
		Effect: "some images may be shown as unscanned",
		Loss:   "an image whose entry is lost must be scanned again",
	},
	{
		Prefix: "fixes:", Tolerated: true,
		Effect: "some fixes may count as new",
		Loss:   "a fix whose date is lost counts as new",
	},

	// The inputs of retention rules.
	{
		Prefix: "team-retention:", RevokedBy: "token-revocations:",
		Effect: "the retention rules of teams delete nothing",
		Loss:   "a team whose entry is lost must save its retention rules again",
	},
	{
		Prefix: "running:", Tolerated: true, PausesRetention: true,
		Effect: "every image counts as running",
		Loss:   "a running image whose entry is lost must be reported again within a day",
	},
	{
		Prefix: "pulled:", Scope: Repository, Tolerated: true, PausesRetention: true,
		Effect: "the repository's images count as just pulled",
		Loss:   "clients have a day to pull their images again before retention relies on it",
	},
	{
		Prefix: "untagged:", Scope: Repository,
		Effect: "retention keeps the repository's untagged images",
		Loss:   "an image whose entry is lost counts as just untagged",
	},

	// Bookkeeping.
	{
		Prefix: "changes:", Scope: Object,
		Effect: "the follower cannot move or delete tags",
		Loss:   "a change whose confirmation is lost must be confirmed again",
	},
	{
		Prefix: "differences:", Scope: Object, Tolerated: true,
		Effect: "acknowledged differences may be reported again",
		Loss:   "a difference whose entry is lost must be acknowledged again",
	},
	{
		Prefix: "imported:",
		Effect: "exports cannot be imported",
		Loss:   "an import may not notice that it is older than an earlier one",
	},
	{
		Prefix: "removed:", Scope: Object,
		Effect: "the deleted repository cannot be restored at once",
		Loss:   "an image whose entry is lost must be restored by its digest",
	},
	{
		Prefix: "mirrored:", Tolerated: true,
		Effect: "the cache may exceed its limit",
		Loss:   "cached content whose entry is lost may not count towards the limit",
	},
	{
		Prefix: "withdrawn:", Tolerated: true,
		Effect: "some images that have vanished upstream may be unreported, and evicted early",
		Loss:   "a vanished image whose entry is lost is not protected until its next pull",
	},
	{
		Prefix: "absent:", Scope: Repository, Tolerated: true,
		Effect: "the cache may repeat requests for signatures",
		Loss:   "the cache repeats some requests for signatures",
	},
	{
		Prefix: "resident:", Tolerated: true,
		Effect: "some layers may be evicted early or late",
		Loss:   "a layer whose entry is lost may be evicted early or late",
	},
	{
		Prefix: "account-uses:", Tolerated: true,
		Effect: "some accounts may look unused",
		Loss:   "an account whose entry is lost looks unused until its next use",
	},
	{
		Prefix: "token-uses:", Tolerated: true,
		Effect: "some tokens may look unused",
		Loss:   "a token whose entry is lost looks unused until its next use",
	},
	{
		Prefix: "elliptics-registry:writers", Tolerated: true,
		Effect: "the crash of a registry may go unnoticed",
		Loss:   "a group may lack the last writes of a crashed registry until scrub copies them",
	},
	{
		Prefix: "elliptics-registry:damaged", Tolerated: true,
		Effect: "other damage may be unreported",
		Loss:   "damage whose entry is lost is reported when it is found again",
	},
	{
		Prefix: "elliptics-registry:findings", Tolerated: true,
		Effect: "other damage may be unreported",
		Loss:   "damage whose entry is lost is reported when it is found again",
	},
}
