package people

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Logins are case-sensitive, because an issuer's subjects are. However, Entra ID sends addresses
// with capitals, which people type in lower case. Only a sign-in or a token proves a spelling,
// because teams accept any name.

// MisspelledMember returns a warning for each user of an issuer whom the name of a team's new
// member misses only by its case.
func (o Operator) MisspelledMember(ctx context.Context, name string) (warnings []string) {
	others, _ := o.otherSpellings(ctx, name)
	for _, other := range others {
		warnings = append(warnings, fmt.Sprintf("%s does not get this role, because names are case-sensitive; to give it to that user, add the name with this spelling", other))
	}
	return warnings
}

const checkSpelling = "no sign-in or token has this name, so check its spelling"

// misspelledLeaver returns the warnings that keep a mistyped name from looking like a successful
// removal.
func (o Operator) misspelledLeaver(ctx context.Context, name string) (warnings []string) {
	others, isUnknown := o.otherSpellings(ctx, name)
	for _, other := range others {
		const text = `%s still has access, because names are case-sensitive; to remove that user, run "user rm '%s'"`
		warnings = append(warnings, fmt.Sprintf(text, other, strings.ReplaceAll(other, "'", `'\''`)))
	}
	if isUnknown && len(others) == 0 {
		return []string{checkSpelling}
	}
	return warnings
}

// otherSpellings returns the owners of tokens whose names differ only in case from that of an
// issuer's user who has never signed in. isUnknown means that the user has no token either.
func (o Operator) otherSpellings(ctx context.Context, name string) (others []string, isUnknown bool) {
	if !o.Issuers.HasUser(name) {
		return nil, false
	}
	if o.Tokens.HasSignedIn(ctx, name) {
		return nil, false
	}
	owners, err := o.Tokens.Owners(ctx)
	if err != nil {
		return nil, false // A change must not depend on its warnings.
	}
	for _, owner := range owners {
		if owner != name && strings.EqualFold(owner, name) {
			others = append(others, owner)
		}
	}
	return others, !slices.Contains(owners, name)
}
