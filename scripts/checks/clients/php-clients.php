<?php

// Uses one PHP library as an application would: `php php-clients.php LIBRARY HOST:PORT`.
//
// Each line of input is a prefix for keys, and starts a round. The answer is one line: `ok`, or what went wrong.
// A round makes new connections, as a request does.

declare(strict_types=1);

use Illuminate\Cache\RateLimiter;
use Illuminate\Cache\Repository;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;
use Symfony\Component\RateLimiter\RateLimiterFactory;
use Symfony\Component\RateLimiter\Storage\CacheStorage;

require __DIR__ . '/php-shared.php';

const LOCK_DATABASES = [0, 100];
/** Nothing expires during a round. */
const SECONDS = 600;

/** phpredis keeps a session and its lock in the same database. */
function useSession(string $address, int $database, string $id): void
{
    $redis = phpredis($address, $database);
    [$session, $lock] = ["PHPREDIS_SESSION:$id", "PHPREDIS_SESSION:{$id}_LOCK"];

    expect(startSession($address, $database, $id, SECONDS), true);
    expect($redis->exists($lock), 1);
    $_SESSION['user'] = 'alice';
    expect(warningsOf(session_write_close(...)), []);
    expect($redis->exists($lock), 0);

    expect($redis->set($lock, 'another request'), true);
    expect(startSession($address, $database, $id, SECONDS), false);
    expect($redis->del($lock), 1);

    expect(startSession($address, $database, $id, SECONDS), true);
    expect($_SESSION, ['user' => 'alice']);
    expect(warningsOf(session_destroy(...)), []);
    expect([$redis->exists($session), $redis->exists($lock)], [0, 0]);
}

function phpredisSession(string $address, string $key): void
{
    foreach (LOCK_DATABASES as $database) {
        useSession($address, $database, $key);
    }
}

function useLaravelCache(Repository $cache, string $key): void
{
    expect($cache->add("$key:page", ['title' => 'Home'], SECONDS), true);
    expect($cache->add("$key:page", 'other', SECONDS), false);
    expect($cache->remember("$key:page", SECONDS, fn (): string => 'other'), ['title' => 'Home']);
    expect($cache->putMany(["$key:a" => 'x', "$key:hits" => 10], SECONDS), true);
    expect($cache->increment("$key:hits", 5), 15);
    expect($cache->forget("$key:page"), true);
    expect($cache->many(["$key:a", "$key:page"]), ["$key:a" => 'x', "$key:page" => null]);
}

function laravel(string $address, string $key): void
{
    $redis = laravelRedis($address, 0);
    $cache = new Repository(laravelStore($redis));
    useLaravelCache($cache, $key);

    $limiter = new RateLimiter($cache);
    $attempt = fn (): bool => $limiter->attempt("$key:login", 2, fn (): bool => true, SECONDS);
    expect([$attempt(), $attempt(), $attempt()], [true, true, false]);
    expect($limiter->availableIn("$key:login") > 0, true);

    $throttle = $redis->connection()->throttle("$key:jobs")->allow(2)->every(SECONDS)->block(0);
    $job = fn (): bool => $throttle->then(fn (): bool => true, fn (): bool => false);
    expect([$job(), $job(), $job()], [true, true, false]);

    foreach (LOCK_DATABASES as $database) {
        $store = laravelStore(laravelRedis($address, $database));
        [$lock, $rival] = [$store->lock($key, SECONDS), $store->lock($key, SECONDS)];
        expect([$lock->get(), $rival->get(), $rival->release()], [true, false, false]);
        expect($store->restoreLock($key, $lock->owner())->release(), true);
        expect($rival->get(fn (): string => 'done'), 'done');
    }
}

function useSymfonyLocks(LockFactory $locks, string $key): void
{
    // A lock that releases itself would throw from its destructor after a failed round.
    [$lock, $rival] = [$locks->createLock($key, SECONDS, false), $locks->createLock($key, SECONDS, false)];
    expect([$lock->acquire(), $rival->acquire(), $rival->acquireRead()], [true, false, false]);
    $lock->refresh();
    expect($lock->isAcquired(), true);
    $lock->release();
    expect([$rival->acquireRead(), $lock->acquireRead(), $lock->acquire()], [true, true, false]);
    $lock->release();
    $rival->release();
}

function symfony(string $address, string $key): void
{
    require_once 'Symfony/Component/Cache/autoload.php';
    require_once 'Symfony/Component/RateLimiter/autoload.php';
    foreach (LOCK_DATABASES as $database) {
        useSymfonyLocks(new LockFactory(new RedisStore(phpredis($address, $database))), $key);
    }

    // A limiter keeps its state in the cache, under a lock.
    $redis = phpredis($address, 0);
    [$storage, $locks] = [new CacheStorage(new RedisAdapter($redis)), new LockFactory(new RedisStore($redis))];
    $policies = [
        'fixed_window' => ['interval' => '1 hour'],
        'sliding_window' => ['interval' => '1 hour'],
        'token_bucket' => ['rate' => ['interval' => '1 hour']],
    ];
    foreach ($policies as $policy => $settings) {
        $settings += ['id' => $policy, 'policy' => $policy, 'limit' => 2];
        $limiter = (new RateLimiterFactory($settings, $storage, $locks))->create($key);
        expect([$limiter->consume(2)->isAccepted(), $limiter->consume()->isAccepted()], [true, false]);
    }
}

[, $library, $address] = $argv;
$play = match ($library) {
    'phpredis-session' => phpredisSession(...),
    'laravel' => laravel(...),
    'symfony' => symfony(...),
};
serve(function (string $key) use ($play, $address): string {
    $play($address, $key);
    return 'ok';
});
