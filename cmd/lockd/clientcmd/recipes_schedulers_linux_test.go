//go:build tools

package clientcmd_test

import (
	"errors"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/manual"
)

// Kubernetes takes every status but 0 for a failure. A pod that skips the job must report only a real one.
func TestCronJobRecipe(t *testing.T) {
	h := newRecipeHost(t)
	command := findInBlocks(t, "docs/jobs-more.md", "A Kubernetes CronJob", `command: \[(.*)\]`)
	pod := strings.ReplaceAll(command, ", ", " ")
	h.writeFile("report", "#!/bin/sh\necho written >> reports\n")
	h.run(cli.ExitOK, pod)
	h.run(cli.ExitOK, pod)
	if reports := h.readFile("reports"); reports != "written\n" {
		t.Errorf("reports: %q", reports)
	}

	h.run(cli.ExitOK, "lockd take reports/daily --reason 'the hold is over' --now")
	h.writeFile("report", "#!/bin/sh\nexit 3\n")
	pod = onNextNight(pod)
	h.run(3, pod)
	wantText(t, "the other pod's log", h.run(1, pod), "failed with status 3")
}

// artisan is as much of a Laravel application as schedule:run needs, on Debian's php-laravel-framework. Its clock shows
// $NOW. The task of 03:00 lasts until the test closes its standard input.
const artisan = `<?php
require 'Illuminate/autoload.php';

use Illuminate\Console\Scheduling\Schedule;

Illuminate\Support\Carbon::setTestNow(getenv('NOW'));
$app = new Illuminate\Foundation\Application(__DIR__);
$app['env'] = 'production';
$cache = ['default' => 'array', 'stores' => ['array' => ['driver' => 'array']]];
$app->instance('config', new Illuminate\Config\Repository(['cache' => $cache]));
$app->register(Illuminate\Cache\CacheServiceProvider::class);
$app->instance(Illuminate\Contracts\Debug\ExceptionHandler::class, new Illuminate\Foundation\Exceptions\Handler($app));
$app->instance(Schedule::class, $schedule = new Schedule('UTC'));

$schedule->call(function () {
    echo "the backup has started\n";
    fgets(STDIN);
    file_put_contents('tasks', "backup\n", FILE_APPEND);
})->dailyAt('03:00');
$schedule->call(fn() => file_put_contents('tasks', "invoices\n", FILE_APPEND))->dailyAt('03:01');

$console = new Illuminate\Console\Application($app, $app['events'], 'test');
$console->add(new Illuminate\Console\Scheduling\ScheduleRunCommand);
exit($console->run());
`

// The task of the next minute runs once, although a long one has not finished.
func TestLaravelRecipe(t *testing.T) {
	h := newRecipeHost(t)
	script := blockTexts(t, 1, manual.Blocks(t, "docs/jobs-more.md", "Laravel"))[0]
	h.writeFile("schedule", strings.Replace(script, "/srv/app", h.dir, 1))
	h.writeFile("artisan", artisan)
	h.writeFile("date", "#!/bin/sh\nexec /bin/date -d \"$NOW UTC\" \"$@\"\n")

	backup := h.command("env", "NOW=03:00", "./schedule")
	backup.Stderr = t.Output()
	input, err := backup.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	defer input.Close()
	output, err := backup.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := backup.Start(); err != nil {
		t.Fatal(err)
	}
	waitForLine(t, output, "the backup has started")

	h.run(cli.ExitOK, "NOW=03:01 ./schedule")
	if mail := h.run(exitHeld, "NOW=03:01 ./schedule"); mail != "" {
		t.Errorf("the second host prints %q", mail)
	}
	if err := errors.Join(input.Close(), backup.Wait()); err != nil {
		t.Fatal(err)
	}
	h.run(exitHeld, "NOW=03:00 ./schedule")
	if tasks := h.readFile("tasks"); tasks != "invoices\nbackup\n" {
		t.Errorf("tasks: %q", tasks)
	}
	wantText(t, "the check", h.run(cli.ExitFailed, "lockd jobs --check"), "no monitored jobs")
}
