package httpapi

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
)

const (
	// streamKeepAlive is the longest idle time on a stream. Proxies close idle connections, often after a minute.
	streamKeepAlive = 15 * time.Second
	// streamWriteTimeout bounds a write to a client. A disconnected client resumes from its last event.
	streamWriteTimeout = 30 * time.Second
	// streamRetry is a browser's delay before it reconnects.
	streamRetry = time.Second
)

// MayWait reports whether r may be a long poll or a stream.
func MayWait(r *http.Request) bool { return r.URL.Path == api.Prefix+api.EventsPath }

// orStream serves requests for an event stream and passes the others to list. Streams are not forwarded: every node has
// the events, and a local stream survives a change of leader.
func (s *Server) orStream(events api.Route, list http.Handler) http.Handler {
	stream := s.authorized(events, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := events.CheckQuery(r); err != nil {
			api.WriteError(w, err)
			return
		}
		s.streamEvents(w, r)
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if api.WantsStream(r) {
			stream.ServeHTTP(w, r)
			return
		}
		list.ServeHTTP(w, r)
	})
}

// streamEvents sends events until the client disconnects, its token becomes invalid, or ramd stops. A reconnecting
// browser sends its position in Last-Event-ID.
//
// See https://html.spec.whatwg.org/multipage/server-sent-events.html.
func (s *Server) streamEvents(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		q.Set("after", last)
	}
	after, limit, err := api.EventRange(q)
	if err != nil {
		api.WriteError(w, err)
		return
	}
	conn := http.NewResponseController(w)
	send := func(text string) error {
		_ = conn.SetWriteDeadline(time.Now().Add(streamWriteTimeout))
		if _, err := io.WriteString(w, text); err != nil {
			return err
		}
		return conn.Flush()
	}
	w.Header().Set("Content-Type", api.EventStream)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no") // nginx would otherwise buffer events
	for err = send(fmt.Sprintf("retry: %d\n\n", streamRetry.Milliseconds())); err == nil; {
		resp, failed := s.Backend.Events.Events(r.Context(), after, limit, streamKeepAlive)
		if failed != nil || r.Context().Err() != nil {
			return
		}
		if holder, rejected := s.Access.HolderOf(api.SecretIn(r)); rejected != nil || !holder.Role.Includes(api.Viewer) {
			return
		}
		// A line that begins with a colon is a comment, which only keeps the connection alive.
		text := ": nothing new\n\n"
		if len(resp.Events) > 0 {
			text = ""
		}
		for _, e := range resp.Events {
			data, _ := json.Marshal(e) // never fails
			text += fmt.Sprintf("id: %d\ndata: %s\n\n", e.Seq, data)
		}
		after = resp.Last
		err = send(text)
	}
}
