package method

import (
	"fmt"
	"strings"
	"time"

	"dfs/internal/event"
	dfsv1 "dfs/proto/dfs/v1"
)

// The functions in the table's column audit for the calls about expiry.

func auditSetExpiry(e *event.Event, r *dfsv1.SetExpiryRequest, _ any) {
	var clauses []string
	for _, c := range r.GetClauses() {
		if ns := c.GetAbortUploadsNs(); !c.GetDisabled() && ns != 0 {
			clauses = append(clauses, fmt.Sprintf("%s*=uploads:%v", c.GetPrefix(), time.Duration(ns)))
		}
		if !c.GetDisabled() && c.GetAgeNs() != 0 {
			clauses = append(clauses, fmt.Sprintf("%s*=%v", c.GetPrefix(), time.Duration(c.GetAgeNs())))
		}
	}
	e.Op, e.Src, e.Dst = "setexpiry", PathOf(r.GetRef(), nil), event.Text(strings.Join(clauses, " "))
	if r.GetResume() {
		e.Op = "resumeexpiry"
	}
}

func auditPlanExpiry(e *event.Event, r *dfsv1.PlanExpiryRequest, _ any) {
	if len(r.GetAfter()) == 0 { // one line for all pages
		e.Op, e.Src = "planexpiry", PathOf(r.GetRef(), nil)
	}
}
