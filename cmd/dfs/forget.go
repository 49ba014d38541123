package main

import (
	"context"
	"fmt"
)

func runForget(ctx context.Context, sh *shell, args []string) error {
	r, err := sh.fs.admin.ClusterReport(ctx)
	if err != nil {
		return err
	}
	_, plan := sh.opts["plan"]
	for _, arg := range args {
		s, err := findServer(r.Servers, arg)
		if err != nil {
			sh.fail(withPath(arg, err))
			continue
		}
		forget := sh.fs.admin.ForgetServer
		if plan {
			forget = sh.fs.admin.MayForgetServer
		}
		refusal, err := forget(ctx, s.Server)
		if err == nil && refusal != "" {
			err = fmt.Errorf("chunkserver %s at %s is not forgotten: %s", s.Server, s.Addr, refusal)
		}
		switch {
		case err != nil:
			sh.fail(withPath(arg, err))
		case sh.json:
			sh.printJSON(map[string]any{"id": s.Server.String(), "address": s.Addr, "forgotten": !plan})
		case plan:
			sh.printf("Chunkserver %s at %s can be forgotten. To do so, leave out --plan\n", s.Server, s.Addr)
		default:
			sh.printf("Forgot chunkserver %s at %s\n", s.Server, s.Addr)
		}
	}
	return nil
}
