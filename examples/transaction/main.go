// Transaction moves money between accounts, and prints them all as of one moment:
//
//	go run ./examples/transaction -masters 127.0.0.1:7400 /bank ann bob 30
//
// Each account is a small file with its balance; a missing account has 100. A transfer reads two
// accounts and writes both in one Update, so that money is never created, lost or seen in transit.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"path"
	"strconv"
	"strings"

	"dfs/client"
)

// opening is the balance of a new account.
const opening = 100

var errTooPoor = errors.New("insufficient funds")

func balance(tx *client.Tx, account string) (int, error) {
	text, err := tx.ReadFile(account)
	if errors.Is(err, client.ErrNotExist) {
		return opening, nil
	}
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}

// transfer moves an amount from one account to another, unless the first has less.
func transfer(ctx context.Context, c *client.Client, bank, from, to string, amount int) error {
	return c.Update(ctx, func(tx *client.Tx) error {
		for _, step := range []struct {
			account string
			change  int
		}{{path.Join(bank, from), -amount}, {path.Join(bank, to), amount}} {
			has, err := balance(tx, step.account)
			if err != nil {
				return err
			}
			if has+step.change < 0 {
				return errTooPoor
			}
			tx.WriteFile(step.account, fmt.Appendln(nil, has+step.change), 0o666)
		}
		return nil
	})
}

// balances returns all accounts as of one moment.
func balances(ctx context.Context, c *client.Client, bank string) (all map[string]int, err error) {
	err = c.Update(ctx, func(tx *client.Tx) error {
		all = map[string]int{} // the function may run again
		names, err := tx.ReadDirNames(bank)
		for i := 0; i < len(names) && err == nil; i++ {
			all[names[i]], err = balance(tx, path.Join(bank, names[i]))
		}
		return err
	})
	return all, err
}

func main() {
	masters := flag.String("masters", "127.0.0.1:7400", "comma-separated addresses of the masters")
	flag.Parse()
	amount, err := strconv.Atoi(flag.Arg(3))
	if flag.NArg() != 4 || err != nil {
		log.Fatal("usage: transaction [-masters ADDRESSES] DIR FROM TO AMOUNT")
	}
	if err := run(context.Background(), *masters, flag.Arg(0), flag.Arg(1), flag.Arg(2), amount); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, masters, bank, from, to string, amount int) (err error) {
	c, err := client.Dial(ctx, client.Config{Masters: strings.Split(masters, ",")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := c.MkdirAll(ctx, bank, 0o777); err != nil {
		return err
	}
	if err := transfer(ctx, c, bank, from, to, amount); err != nil {
		return err
	}
	all, err := balances(ctx, c, bank)
	if err == nil {
		fmt.Println(all)
	}
	return err
}
