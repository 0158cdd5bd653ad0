package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

class ClockTest {
    private static final long HOUR = 3_600_000;

    private long awake = -5000; // nanoTime may be negative
    private long wall = 1_800_000_000_000L;
    private long uptime = 70_000;
    private boolean hasUptime = true;

    /** Like the kernel, it rounds the uptime down to hundredths of a second. */
    private Clock newClock() {
        return new Clock(() -> awake * 1_000_000, () -> wall, () -> hasUptime ? uptime / 10 * 10 : Clock.NO_UPTIME);
    }

    private void run(long millis) {
        awake += millis;
        sleep(millis);
    }

    private void sleep(long millis) {
        wall += millis;
        uptime += millis;
    }

    @Test
    void countsASleepImmediately() {
        Clock clock = newClock();
        run(10);
        sleep(HOUR);
        assertEquals(HOUR + 10, clock.now());
        run(500);
        assertEquals(HOUR + 510, clock.now());
    }

    @Test
    void countsASleepThatTheWallClockHides() {
        Clock clock = newClock();
        uptime += HOUR;
        run(100);
        assertEquals(HOUR + 100, clock.now());
    }

    @Test
    void ignoresStepsOfTheWallClock() {
        Clock clock = newClock();
        wall += HOUR;
        assertEquals(0, clock.now());
        wall -= 2 * HOUR;
        run(10);
        assertEquals(10, clock.now());
    }

    @Test
    void roundingOfTheUptimeDoesNotAddUp() {
        Clock clock = newClock();
        for (int i = 1; i <= 1000; i++) {
            run(103);
            assertEquals(103L * i, clock.now());
        }
    }

    @Test
    void withoutUptimeOnlyForwardStepsCount() {
        hasUptime = false;
        Clock clock = newClock();
        wall += HOUR;
        assertEquals(HOUR, clock.now());
        wall -= 5 * HOUR;
        assertEquals(HOUR, clock.now());
        sleep(HOUR);
        assertEquals(2 * HOUR, clock.now());
    }

    @Test
    void sleepWhileTheUptimeIsUnreadableCountsOnce() {
        Clock clock = newClock();
        hasUptime = false;
        sleep(HOUR);
        assertEquals(HOUR, clock.now());
        hasUptime = true;
        run(200);
        assertEquals(HOUR + 200, clock.now());
    }

    @Test
    void stepWhileTheUptimeIsUnreadableHidesNoLaterSleep() {
        Clock clock = newClock();
        hasUptime = false;
        wall += HOUR;
        assertEquals(HOUR, clock.now());
        hasUptime = true;
        run(200);
        assertEquals(HOUR + 200, clock.now());
        sleep(60_000);
        assertEquals(HOUR + 60_200, clock.now());
    }
}
