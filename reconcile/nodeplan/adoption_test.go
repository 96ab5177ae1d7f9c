package nodeplan_test

import "testing"

const promotedOutside = "fail: PostgreSQL is a primary now, but was to be adopted as a standby of node b: ram leaves it untouched. Decide which of the two has the right data, and remove the other node from the spec"

func TestNextActionTowardsAServerThatExists(t *testing.T) {
	checkActions(t, []actionRule{
		{"to take over a server that exists", "existing", "outside", "adopt"},
		{"to take over a standby when the primary is ram's already", "taken-over-standby", "outside", "adopt"},
		{"not to replace its data when somebody has stopped it", "taken-over-standby", "outside stopped", "fail: PostgreSQL is not running: start it as you did before, because ramd must log in to adopt it"},
		{"to go on with a take-over that was interrupted before the stop", "existing", "unguarded", "stop"},
		{"to go on with a take-over that was interrupted after the stop", "existing", "unwritten stopped", "write"},
		{"to start what is taken over, also after an attempt that was interrupted", "existing", "launched stopped", "start"},
		{"never initdb where data are said to exist", "existing", "absent stopped", "fail: the data directory that bootstrap.existing describes is missing: restore it, or correct data_dir"},
		{"never to take over other data", "existing", "outside other-system", "fail: the data directory has the system identifier 8, but the spec expects 7: choose another data_dir, or correct bootstrap.existing"},
		{"to take over only what runs", "existing", "outside stopped", "fail: PostgreSQL is not running: start it as you did before, because ramd must log in to adopt it"},
		{"to wait for a server that starts before it is taken over", "existing", "outside starting", ""},
		{"to say that it is not let in", "existing", "outside refuses", "fail: ramd cannot log in to the running PostgreSQL: role missing"},
		{"to give a server back that did not start", "existing", "did-not-start stopped", "give-back"},
		{"to note that it runs again as before", "existing", "outside did-not-start", "give-back"},
		{"not to start again what somebody has stopped since", "existing", "outside given-back stopped", "fail: PostgreSQL has its previous configuration and is not running: start it as you did before. It did not start with the configuration of the spec: no memory"},
		{"not to try again by itself what did not start", "existing", "outside given-back", "fail: PostgreSQL runs as it did before, because it did not start with the configuration of the spec: no memory; correct that, and run ramctrl apply"},
		{"not to write into a standby's data that starts", "existing-standby", "outside unwritten starting", ""},
		{"not to stop what does not answer", "existing", "outside hung", "fail: PostgreSQL does not respond to ramd, which must log in to adopt it: check its log"},
		{"not to take over as a standby what was promoted", "existing-standby", "outside writable", promotedOutside},
		{"not to kill a standby of ram's that was promoted before the primary was ram's", "existing-standby", "writable", promotedOutside},
		{"nor to rewind it", "existing-standby", "writable was-primary stopped", promotedOutside},
		{"not to take over as the primary what is a standby now", "existing", "outside recovering", "fail: PostgreSQL is a standby now, but was to be adopted as the primary: ram leaves it untouched. Make it the primary again, as you did before"},
		{"nor to promote it", "existing", "unguarded recovering", "fail: PostgreSQL is a standby now, but was to be adopted as the primary: ram leaves it untouched. Make it the primary again, as you did before"},
		{"to stop a primary whose place a standby takes", "making-way", "outside", "adopt"},
		{"also when that was interrupted", "making-way", "unguarded", "stop"},
		{"to say that it has stopped", "making-way", "unsettled stopped", "make-way"},
		{"and to leave it so", "making-way", "stopped", ""},
		{"to start it again if nobody else would archive the last WAL", "making-way", "unarchived unwritten stopped", "write"},
		{"to restore a cluster that was taken over", "taken-over-restored", "older-copy stopped", "restore"},
		{"never to give a server back once there can be failovers", "taken-over", "did-not-start stopped", "start"},
		{"to kill it when another node is the primary", "taken-over-standby", "did-not-start writable", "kill"},
	})
}
