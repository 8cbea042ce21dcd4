package oidc

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"strings"
	"unicode"
	"unicode/utf8"
)

// claims are the claims of a token, by name.
type claims map[string]json.RawMessage

// texts returns the values of a claim, which may be a single value or a list. A name with dots can also be a path
// to a nested claim, such as realm_access.roles.
func (c claims) texts(name string) (list []string) {
	value, ok := c[name]
	for i := 0; !ok && i < len(name); i++ {
		var below claims
		if name[i] != '.' || json.Unmarshal(c[name[:i]], &below) != nil {
			continue
		}
		if found := below.texts(name[i+1:]); found != nil {
			return found
		}
	}
	var items []json.RawMessage
	if json.Unmarshal(value, &items) != nil {
		items = []json.RawMessage{value}
	}
	for _, item := range items {
		if text, ok := scalar(item); ok {
			list = append(list, text)
		}
	}
	return list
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

// isName reports whether s is acceptable as the name of a user or a group. Such names appear in logs and on web
// pages.
func isName(s string) bool {
	return s != "" && len(s) <= maxName && utf8.ValidString(s) && strings.TrimSpace(s) == s &&
		!strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// maxToken limits a token, in bytes.
const maxToken = 32 << 10

// issuerOf returns the issuer and the key ID from a password that looks like an OIDC token. It does not verify
// either value.
func issuerOf(password string) (issuer, keyID string, ok bool) {
	parts := strings.Split(password, ".")
	if len(parts) != 3 || len(password) > maxToken {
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
