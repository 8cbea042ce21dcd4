package oidc

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// claims are the claims of a token, by name.
type claims map[string]json.RawMessage

// find returns the value of a claim, or nil. A name with dots can also be a path to a nested claim,
// such as realm_access.roles.
func (c claims) find(name string) json.RawMessage {
	value, ok := c[name]
	for i := 0; !ok && i < len(name); i++ {
		var below claims
		if name[i] == '.' && json.Unmarshal(c[name[:i]], &below) == nil {
			value = below.find(name[i+1:])
			ok = value != nil
		}
	}
	return value
}

// items returns the elements of a claim that is a list, or else the claim's only value.
func (c claims) items(name string) (items []json.RawMessage) {
	if value := c.find(name); value != nil && json.Unmarshal(value, &items) != nil {
		return []json.RawMessage{value}
	}
	return items
}

// texts returns the values of a claim, which may be a single value or a list.
func (c claims) texts(name string) (list []string) {
	for _, item := range c.items(name) {
		if text, ok := scalar(item); ok {
			list = append(list, text)
		}
	}
	return list
}

// groups returns the group names in a claim. If any group may be missing from the result, problem
// says why.
func (c claims) groups(name string) (groups []string, problem string) {
	switch {
	case c.isDistributed(name):
		return nil, fmt.Sprintf("the token has only a link in place of the groups claim %q, because the user has too many groups; let the issuer send fewer", name)
	case c.find(name) == nil:
		return nil, fmt.Sprintf("the token lacks the groups claim %q", name)
	}
	groups, entries := c.texts(name), len(c.items(name))
	// The identity provider Zitadel sends roles as a JSON object, such as {"admin": {"123":
	// "acme.example"}}. The inner object lists the organizations that have granted the role. Treat
	// these roles as groups. A key with any other kind of value, such as "admin": false, does not
	// count as a group.
	var roles claims
	if json.Unmarshal(c.find(name), &roles) == nil {
		entries = len(roles)
		for _, role := range slices.Sorted(maps.Keys(roles)) {
			var organizations map[string]string
			if json.Unmarshal(roles[role], &organizations) == nil && len(organizations) > 0 {
				groups = append(groups, role)
			}
		}
	}
	groups = slices.DeleteFunc(groups, func(group string) bool { return !isName(group) })
	if len(groups) < entries {
		problem = fmt.Sprintf("%d of %d entries in the token's groups claim %q are not group names", entries-len(groups), entries, name)
	}
	return groups, problem
}

// isDistributed reports whether the token omits a claim, and instead names another server that
// provides it (OpenID Connect Core, 5.6.2). Entra ID sends the groups claim in this way for a user
// with more than 200 groups.
func (c claims) isDistributed(name string) bool {
	return c.find(name) == nil && c.find("_claim_names."+name) != nil
}

// scalar returns the text of a string, number or boolean.
func scalar(value json.RawMessage) (string, bool) {
	value = bytes.TrimSpace(value)
	if len(value) == 0 || bytes.Equal(value, []byte("null")) || value[0] == '{' || value[0] == '[' {
		return "", false
	}
	if value[0] != '"' {
		return string(value), true
	}
	var s string
	err := json.Unmarshal(value, &s)
	return s, err == nil
}

// maxName limits the name of a user or a group, in bytes.
const maxName = 400

// isName reports whether s is acceptable as the name of a user or a group. Such names appear in
// logs and on web pages.
func isName(s string) bool {
	return s != "" && len(s) <= maxName && utf8.ValidString(s) && strings.TrimSpace(s) == s &&
		!strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// maxToken is the maximum length in bytes of an OIDC token that is sent as a password. The token of
// a sign-in travels in no header, so only maxResponse limits it.
const maxToken = 32 << 10

// issuerOf returns the issuer and the key ID from a password that looks like an OIDC token. It does
// not verify either value.
func issuerOf(password string) (issuer, keyID string, ok bool) {
	parts := strings.Split(password, ".")
	if len(parts) != 3 {
		return "", "", false
	}
	var header struct {
		KeyID string `json:"kid"`
	}
	var payload struct {
		Issuer string `json:"iss"`
	}
	for i, into := range []any{&header, &payload} {
		text, err := base64.RawURLEncoding.DecodeString(parts[i])
		if err != nil || json.Unmarshal(text, into) != nil {
			return "", "", false
		}
	}
	return payload.Issuer, header.KeyID, payload.Issuer != ""
}
