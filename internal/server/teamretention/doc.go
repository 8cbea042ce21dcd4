// Package teamretention stores the retention rules of teams, and decides when they apply. Package
// gc evaluates them.
//
// These rules only delete more, so a version or a copy of the registry that lacks them is safe. The
// dangers are rules that return after a change, and a part of a set, which can delete more than the
// whole. All rules of a team are therefore one value, which is one entry of a list:
//
//	team-retention:  "TEAM-ID ID RULES-IN-JSON", with the user who saved it as the entry's value
//
// A value has a random ID, and is never edited. As in package teams, it ends when its ID is added
// to the list of revoked tokens, so a change wins over old backups, regardless of timestamps.
//
// A team's rules are contested if concurrent saves have left several values. None of them applies.
package teamretention
