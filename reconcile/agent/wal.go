package agent

import "context"

// walLoop calls Config.FollowWAL for each assignment, after the call for the previous one has returned. A pause does not
// affect it, just as it does not stop the replication of PostgreSQL.
func (a *Agent) walLoop(ctx context.Context) error {
	for ctx.Err() == nil {
		a.mu.Lock()
		assignment := a.assignment
		current, cancel := context.WithCancel(ctx)
		a.cancelWAL = cancel
		a.mu.Unlock()
		if assignment.Serial > 0 {
			a.cfg.FollowWAL(current, assignment)
		}
		<-current.Done()
	}
	return nil
}
