package signin

import (
	"bytes"
	_ "embed"
	"html/template"
	"net/http"
)

//go:embed page.html
var pageText string

var pageTemplate = template.Must(template.New("page").Parse(pageText))

// contentPolicy is the Content-Security-Policy of the page. The page loads only the style sheet and
// the script of the web pages, cannot send requests, and cannot be framed.
const contentPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// page holds the data for the HTML page of the sign-in. The page shows either a new token or the
// issuers to choose from.
type page struct {
	Issuers []link
	Problem string
	// TokenAddress is the page that offers a token. It is set if Issuers only start a session.
	TokenAddress string

	User, Secret  string
	Days          int
	Groups        []string
	GroupsProblem string // see access.Identity
	// Displaced is the number of tokens that were revoked, because the user had over MaxTokens.
	Displaced, MaxTokens int

	// Host and Pages are the addresses of the registry and of its web pages. Handler.send sets
	// them.
	Host, Pages string
}

type link struct{ Name, Address string }

func (h *Handler) send(w http.ResponseWriter, r *http.Request, status int, p page) {
	p.Host, p.Pages = h.opt.Host.Host, h.page("")
	var body bytes.Buffer
	if err := pageTemplate.Execute(&body, p); err != nil {
		h.opt.Logger.Error("cannot render a page", "path", r.URL.Path, "error", err)
		status = http.StatusInternalServerError
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_, _ = w.Write(body.Bytes())
}
