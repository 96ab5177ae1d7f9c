package render

import (
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state/access"
)

// CreatedToken describes the role and expiry of a new token.
func CreatedToken(created api.TokenResponse, style Style) string {
	text := fmt.Sprintf("Token %s has the role %s", created.Name, created.Role)
	if !created.Expires.IsZero() {
		text += " and expires at " + style.stamp(created.Expires)
	}
	if !created.OldUntil.IsZero() {
		text += ". The old one is valid until " + style.stamp(created.OldUntil)
	}
	return text + ". It is not shown again."
}

// Tokens formats a table of tokens.
func Tokens(tokens []api.TokenInfo, style Style) string {
	type token = api.TokenInfo
	t := table[token]{style: style, columns: []column[token]{
		{title: "NAME", cell: func(t token) cell { return plain(t.Name) }},
		{title: "ROLE", cell: func(t token) cell { return plain(string(t.Role)) }},
		{title: "CREATED", cell: func(t token) cell { return plain(style.stamp(t.CreatedAt)) }},
		{title: "BY", cell: func(t token) cell { return plain(dash(t.CreatedBy)) }},
		{title: "EXPIRES", cell: func(t token) cell {
			switch {
			case t.Expired:
				return cell{text: "expired " + style.stamp(t.Expires), ink: yellow}
			case t.Expires.IsZero():
				return plain("never")
			}
			return plain(style.stamp(t.Expires))
		}},
		{title: "NOTE", cell: func(t token) cell {
			switch {
			case t.Name == access.AdminToken:
				return plain("in every ramd data directory; ramctrl secrets rotate replaces it")
			case !t.OldUntil.IsZero():
				return plain("the previous token is valid until " + style.stamp(t.OldUntil))
			}
			return cell{}
		}},
	}}
	return t.format(tokens)
}

// Audit formats audit log entries in the given order. If more is set, the header is omitted.
func Audit(entries []api.AuditEntry, more bool, style Style) string {
	type entry = api.AuditEntry
	t := table[entry]{style: style, untitled: more, columns: []column[entry]{
		{title: "TIME", cell: func(e entry) cell { return plain(style.stamp(e.At)) }},
		{title: "NODE", cell: func(e entry) cell { return plain(e.Node) }},
		{title: "WHO", cell: func(e entry) cell {
			if e.By != "" && e.By != e.Who {
				return plain(fmt.Sprintf("%s (%s)", dash(e.Who), e.By))
			}
			return plain(dash(e.Who))
		}},
		{title: "FROM", cell: func(e entry) cell { return plain(dash(hostOf(e.From()))) }},
		{title: "STATUS", cell: func(e entry) cell {
			if e.Status >= http.StatusBadRequest {
				return cell{text: strconv.Itoa(e.Status), ink: yellow}
			}
			return plain(strconv.Itoa(e.Status))
		}},
		{title: "REQUEST", cell: func(e entry) cell {
			text := strings.TrimSuffix(e.Action, ".")
			if e.Result != "" {
				text += ": " + strings.TrimSpace(e.Result)
			}
			return plain(text)
		}},
	}}
	return t.format(entries)
}

func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// NotifyTested formats the results of test notifications.
func NotifyTested(tested []api.NotifyTestResult, style Style) string {
	type test = api.NotifyTestResult
	t := table[test]{style: style, columns: []column[test]{
		{title: "NOTIFY", cell: func(t test) cell { return plain(t.Notify) }},
		{title: "SENT BY", cell: func(t test) cell { return plain(dash(t.Node)) }},
		{title: "DELIVERED", cell: func(t test) cell {
			if !t.Delivered {
				return cell{text: "no", ink: red}
			}
			return plain("yes")
		}},
		{title: "RESPONSE", cell: func(t test) cell { return plain(dash(oneLine(t.Response))) }},
	}}
	return t.format(tested)
}
