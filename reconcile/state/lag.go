package state

import "github.com/ramhq/ram/pg"

// Lag returns how much of the primary's WAL a server has not received. It prefers the primary's own view of its
// standbys, because the reports of two nodes are from different moments.
func Lag(node string, s, primary pg.Server) pg.Bytes {
	for _, sender := range primary.Senders {
		if sender.Application == pg.ApplicationName(node) && sender.FlushLSN != 0 {
			return sender.FlushLSN.Behind(primary.LSN)
		}
	}
	return s.LSN.Behind(primary.LSN)
}

// ReplayLag returns how much of the primary's WAL a standby has not replayed. Like Lag, it prefers the primary's view.
// It returns Lag if no replay position is known.
func ReplayLag(node string, s, primary pg.Server) pg.Bytes {
	for _, sender := range primary.Senders {
		if sender.Application == pg.ApplicationName(node) && sender.ReplayLSN != 0 {
			return sender.ReplayLSN.Behind(primary.LSN)
		}
	}
	if s.ReplayLSN == 0 {
		return Lag(node, s, primary)
	}
	return s.ReplayLSN.Behind(primary.LSN)
}
