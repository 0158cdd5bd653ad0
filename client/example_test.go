package client_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"time"

	"lockd/client"
)

// A payment under a lock. The token goes into the update: if the machine stood still and
// another one has paid meanwhile, the late update changes no row.
func ExampleClient_Lock() {
	db := openAccounts()
	c := client.New() // of the nodes in LOCKD_ADDR

	pay := func(ctx context.Context, account string, amount int) error {
		l, err := c.Lock(ctx, client.Exclusive("payments/"+account))
		if err != nil {
			return err
		}
		defer l.Unlock()
		result, err := db.ExecContext(l.Context(),
			`UPDATE accounts SET balance = balance - $1, fence = $2 WHERE name = $3 AND fence <= $2`,
			amount, l.Token(), account)
		if err != nil {
			return err
		}
		if rows, err := result.RowsAffected(); err != nil || rows == 0 {
			return fmt.Errorf("not paid: %w", cmp.Or(err, client.ErrLost))
		}
		return nil
	}

	fmt.Println(pay(context.Background(), "alice", 30))
	fmt.Println("balance:", balanceOf(db, "alice"))
	// Output:
	// <nil>
	// balance: 70
}

// A function acquires a lock once, passes it to its helpers, and waits for all of them before it releases the lock.
func ExampleClient_Lock_helpers() {
	c := client.New()
	defer c.Close()
	saveRow := func(ctx context.Context, row string, token uint64) error {
		if row == "north" {
			return errors.New("the north has no figures")
		}
		time.Sleep(10 * time.Millisecond)
		fmt.Println(row, "is saved under the lock:", ctx.Err() == nil && token > 0)
		return nil
	}

	addRow := func(l *client.Lock, row string) error {
		return saveRow(l.Context(), row, l.Token())
	}
	addRows := func(ctx context.Context, rows ...string) error {
		l, err := c.Lock(ctx, client.Exclusive("reports/sales"))
		if err != nil {
			return err
		}
		var helpers sync.WaitGroup
		errs := make([]error, len(rows))
		for i, row := range rows {
			helpers.Go(func() { errs[i] = addRow(l, row) })
		}
		helpers.Wait()
		return errors.Join(append(errs, l.Unlock())...)
	}

	fmt.Println(addRows(context.Background(), "north", "south"))
	// Output:
	// south is saved under the lock: true
	// the north has no figures
}

// At most two jobs ask the service at the same time, on whatever machines they run.
func ExamplePermit() {
	c := client.New()
	var running, most atomic.Int32
	findRoute := func(context.Context) error {
		most.Store(max(most.Load(), running.Add(1)))
		defer running.Add(-1)
		time.Sleep(10 * time.Millisecond)
		return nil
	}

	plan := func(ctx context.Context) error {
		l, err := c.Lock(ctx, client.Permit("apis/maps", 2))
		if err != nil {
			return err
		}
		defer l.Unlock()
		return findRoute(l.Context())
	}

	var jobs sync.WaitGroup
	for range 6 {
		jobs.Go(func() {
			if err := plan(context.Background()); err != nil {
				fmt.Println(err)
			}
		})
	}
	jobs.Wait()
	fmt.Println("never more than two:", most.Load() <= 2)
	// Output: never more than two: true
}

// Each test gets a phone that no other test is using.
func ExampleAnyOf() {
	c := client.New()
	ctx := context.Background()
	repair, err := c.Lock(ctx, client.Exclusive("lab/pixel-7"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer repair.Unlock()

	l, err := c.Lock(ctx, client.AnyOf("lab/pixel-7", "lab/pixel-8"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer l.Unlock()
	fmt.Println("holding", l.Name(), "and testing on", l.Resources()[0])
	// Output: holding lab/pixel-8 and testing on pixel-8
}

// A pool is one semaphore whose slots have names.
func ExamplePool() {
	c := client.New()
	ctx := context.Background()

	l, err := c.Lock(ctx, client.Pool("lab/phones", "pixel-7", "pixel-8", "iphone-15"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer l.Unlock()
	fmt.Println("testing on", l.Resources()[0], "in slot", l.Slots()[0])
	// Output: testing on pixel-7 in slot 0
}

// Of the deploys that wait, only the newest one runs.
func ExampleWant_supersede() {
	c := client.New()
	rollOut := func(_ context.Context, commit string) error {
		_, err := fmt.Println("deploying", commit)
		return err
	}

	deploy := func(ctx context.Context, commit string) error {
		l, err := c.Lock(ctx, client.Want{Name: "deploys/production", Supersede: true})
		if errors.Is(err, client.ErrSuperseded) {
			return nil // a newer commit will be deployed
		}
		if err != nil {
			return err
		}
		defer l.Unlock()
		return rollOut(l.Context(), commit)
	}

	fmt.Println(deploy(context.Background(), "4f2a9c1"))
	// Output:
	// deploying 4f2a9c1
	// <nil>
}

// Both locks are granted at once or not at all. So two transfers in opposite directions
// cannot wait for each other.
func ExampleClient_Lock_twoLocks() {
	c := client.New()
	balances := map[string]int{"alice": 100, "bob": 100}
	var mu sync.Mutex // for the map, whose accounts the locks protect
	add := func(account string, amount int) {
		mu.Lock()
		defer mu.Unlock()
		balances[account] += amount
	}

	transfer := func(ctx context.Context, from, to string, amount int) error {
		l, err := c.Lock(ctx, client.Exclusive("accounts/"+from), client.Exclusive("accounts/"+to))
		if err != nil {
			return err
		}
		defer l.Unlock()
		add(from, -amount)
		add(to, amount)
		return nil
	}

	var transfers sync.WaitGroup
	transfers.Go(func() { fmt.Println(transfer(context.Background(), "alice", "bob", 10)) })
	transfers.Go(func() { fmt.Println(transfer(context.Background(), "bob", "alice", 30)) })
	transfers.Wait()
	fmt.Println(balances)
	// Output:
	// <nil>
	// <nil>
	// map[alice:120 bob:80]
}

func ExampleClient_TryLock() {
	c := client.New()
	ctx := context.Background()
	l, err := c.TryLock(ctx, client.Exclusive("jobs/nightly"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer l.Unlock()

	_, err = c.TryLock(ctx, client.Exclusive("jobs/nightly"))
	fmt.Println("held:", errors.Is(err, client.ErrHeld))
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		fmt.Println("by this program:", refusal.Holders[0].Owner == c.Owner)
	}
	// Output:
	// held: true
	// by this program: true
}

// A busy lock is no failure, but a cluster that does not respond is one.
func ExampleClient_TryLock_skip() {
	c := client.New()
	defer c.Close()
	cleanUp := func(context.Context) error {
		_, err := fmt.Println("cleaned up")
		return err
	}

	tryCleanUp := func(ctx context.Context) error {
		l, err := c.TryLock(ctx, client.Exclusive("jobs/cleanup"))
		if errors.Is(err, client.ErrHeld) {
			fmt.Println("somebody else is cleaning up")
			return nil
		}
		if err != nil {
			return err // for example, no node has responded
		}
		defer l.Unlock()
		return cleanUp(l.Context())
	}

	ctx := context.Background()
	fmt.Println(tryCleanUp(ctx))
	if _, err := c.Lock(ctx, client.Exclusive("jobs/cleanup")); err != nil {
		log.Fatal(err)
	}
	fmt.Println(tryCleanUp(ctx))
	// Output:
	// cleaned up
	// <nil>
	// somebody else is cleaning up
	// <nil>
}

// One of all programs that call Lead does the work. If it stops or loses its connection,
// the next one goes on.
func ExampleClient_Lead() {
	c := client.New()
	ctx, stop := context.WithCancel(context.Background())

	err := c.Lead(ctx, "scheduler/leader", func(ctx context.Context, token uint64) error {
		fmt.Println("leading")
		stop() // such as by a signal
		<-ctx.Done()
		return nil
	})
	fmt.Println(err)
	// Output:
	// leading
	// context canceled
}

func ExampleClient_Do() {
	c := client.New()
	ctx := context.Background()
	l, err := c.TryLock(ctx, client.Exclusive("reports/weekly"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer l.Unlock()

	var page struct{ Locks []client.State }
	err = c.Do(ctx, client.Request{Path: "/v1/namespaces/reports/locks?held=true"}, &page)
	for _, lock := range page.Locks {
		fmt.Println(lock.Lock, "is held by", lock.HoldersCount)
	}
	fmt.Println(err)
	// Output:
	// weekly is held by 1
	// <nil>
}

// A hold limits a rate: a user gets at most one login code a minute. For a scheduled job, use RunJob.
func ExampleClient_TryLockWith() {
	c := client.New()
	defer c.Close()
	sendCode := func(ctx context.Context, user string) error {
		l, err := c.TryLockWith(ctx, client.Options{Hold: time.Minute}, client.Exclusive("login-codes/"+user))
		if errors.Is(err, client.ErrHeld) {
			return errors.New("try again in a minute")
		}
		if err != nil {
			return err
		}
		defer l.Unlock()
		fmt.Println("sent")
		return nil
	}
	for range 2 {
		if err := sendCode(context.Background(), "42"); err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// sent
	// try again in a minute
}

// A leader publishes its address, and a follower watches it.
func ExampleClient_LeadWith() {
	c := client.New()
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	schedule := func(ctx context.Context, _ uint64) error {
		<-ctx.Done()
		return nil
	}
	connectTo := func(address string) {
		if address != "" {
			fmt.Println("following", address)
			stop() // such as by a signal
		}
	}

	follow := func(ctx context.Context) error {
		known := ""
		for state, err := range c.Watch(ctx, "scheduler/leader") {
			if err != nil {
				return err
			}
			address := "" // while nobody leads
			if state.Held {
				address = state.Holders[0].Metadata["address"]
			}
			if address != known {
				known = address
				connectTo(address)
			}
		}
		return nil
	}
	followed := make(chan error)
	go func() { followed <- follow(ctx) }()

	options := client.Options{Metadata: map[string]string{"address": "10.0.0.7:9000"}}
	err := c.LeadWith(ctx, options, "scheduler/leader", schedule)
	fmt.Println(errors.Is(err, context.Canceled), errors.Is(<-followed, context.Canceled))
	// Output:
	// following 10.0.0.7:9000
	// true true
}

// Requests for one account take turns.
func ExampleClient_LockWith() {
	c := client.New()
	defer c.Close()
	settle := func(_ context.Context, name string, token uint64) error {
		_, err := fmt.Println("settling", name, "with a token:", token > 0)
		return err
	}

	mux := http.NewServeMux()
	mux.HandleFunc("POST /accounts/{name}/settle", func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		l, err := c.LockWith(r.Context(), client.Options{MaxWait: 5 * time.Second}, client.Exclusive("accounts/"+name))
		if errors.Is(err, client.ErrHeld) {
			http.Error(w, "the account is busy", http.StatusConflict)
			return
		}
		if err == nil {
			defer l.Unlock()
			err = settle(l.Context(), name, l.Token()) // begins and commits its own transaction
		}
		if err != nil {
			log.Printf("settle %q: %v", name, err)
			http.Error(w, "the account may not be settled", http.StatusServiceUnavailable)
		}
	})

	response := httptest.NewRecorder()
	mux.ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/accounts/carol/settle", nil))
	fmt.Println(response.Code)
	// Output:
	// settling carol with a token: true
	// 200
}
