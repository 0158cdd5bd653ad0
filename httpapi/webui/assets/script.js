// Reads the page again while it is visible, and opens its links and forms without leaving it, so that
// each request can carry the access token. Without this script, an open cluster has the same pages.
'use strict';

const refreshInterval = 5000;
const main = () => document.getElementById('main');
let token = '';
let latestRequest = 0;
let isRefreshing = false;

document.documentElement.classList.add('scripted');

// All links are relative to the base, which is itself relative to the first address. Make it absolute, because the
// address changes with each visit.
const base = new URL(document.baseURI);
document.querySelector('base').href = base;

// tokenStorage keeps the access token through a reload, for this tab only. Without it, a reload asks again.
const tokenStorage = openTokenStorage();
const tokenKey = 'lockd-token';

function openTokenStorage() {
  if (base.pathname !== '/ui/') return null; // under a proxy's sub-path, its other applications could read the token
  try {
    return sessionStorage;
  } catch {
    return null; // the browser is set to block the data of sites
  }
}

// setToken replaces the access token. An empty one forgets it.
function setToken(value) {
  token = value;
  document.getElementById('forget-token').hidden = !token;
  if (token) tokenStorage?.setItem(tokenKey, token);
  else tokenStorage?.removeItem(tokenKey);
}

// load asks for a page. It returns its document with the status, or null if a later request has replaced
// this one.
async function load(path, options = {}) {
  const request = ++latestRequest;
  const headers = token ? {Authorization: 'Bearer ' + token} : {};
  const answer = await fetch(path, {...options, headers, signal: AbortSignal.timeout(15000)});
  const text = await answer.text();
  if (!(answer.headers.get('Content-Type') || '').startsWith('text/html')) {
    const isProblem = answer.headers.get('Content-Type') === 'application/problem+json'; // else it is from a proxy
    throw new Error(isProblem ? JSON.parse(text).detail : 'status ' + answer.status);
  }
  if (request !== latestRequest) return null;
  if (answer.status === 401) setToken(''); // with 403, the token is valid, and may be good for other pages
  return Object.assign(new DOMParser().parseFromString(text, 'text/html'), {status: answer.status});
}

// show replaces the content of the page.
function show(page) {
  const news = page.getElementById('main').dataset.news;
  const announced = document.getElementById('news');
  if (news !== main().dataset.news) announced.textContent = news;
  main().replaceWith(page.getElementById('main'));
  document.getElementById('cluster').replaceWith(page.getElementById('cluster'));
  document.title = page.title;
  document.querySelector('.skip').href = main().dataset.path + '#main';
  markPresentPage();
}

function markPresentPage() {
  const path = new URL(main().dataset.path, base).pathname;
  for (const link of document.querySelectorAll('header nav a')) {
    const here = link.pathname === base.pathname ? path === base.pathname : path.startsWith(link.pathname);
    here ? link.setAttribute('aria-current', 'page') : link.removeAttribute('aria-current');
  }
}

// visit shows another page, or the answer to a form.
async function visit(path, options) {
  main().setAttribute('aria-busy', 'true');
  try {
    const page = await load(path, options);
    if (!page) return;
    show(page);
    const address = new URL(main().dataset.path, base);
    address.hash = new URL(path, base).hash;
    if (address.href !== location.href) history.pushState(null, '', address);
    document.getElementById('search').value = page.getElementById('search').value;
    scrollTo(0, 0);
    (main().querySelector('[role=alert], #token') || main()).focus();
    if (address.hash) document.getElementById(address.hash.slice(1))?.scrollIntoView();
  } catch (error) {
    tellFailure(error);
  } finally {
    main().removeAttribute('aria-busy');
  }
}

function tellFailure(error) {
  const line = main().querySelector('.freshness');
  line.textContent = 'This page could not be updated (' + error.message + '). What you see may be old.';
  line.classList.add('bad');
  document.getElementById('news').textContent = line.textContent;
}

// isInUse tells that somebody writes in a form of the page or has selected text, which a new content
// would take away.
function isInUse() {
  const selection = getSelection();
  return main().querySelector('form :focus') !== null ||
    [...main().querySelectorAll('form input:not([type=hidden]), form select')].some(i => i.value !== '') ||
    !selection.isCollapsed && main().contains(selection.anchorNode);
}

// linksTo returns the links of the content to an address.
const linksTo = address => [...main().querySelectorAll('a')].filter(link => link.getAttribute('href') === address);

async function refresh() {
  if ('still' in main().dataset) return;
  const isPaused = isInUse();
  main().querySelector('.freshness .with-script')?.replaceChildren(isPaused ? ', not updated while you write or select text' : ', updated every 5 s');
  if (document.hidden || isPaused || isRefreshing || main().hasAttribute('aria-busy') || main().querySelector('#token-form')) return;
  isRefreshing = true;
  try {
    const page = await load(main().dataset.path);
    if (!page || isInUse()) return;
    if (page.status >= 500) throw new Error(page.title); // the old content is better than none
    const address = document.activeElement.getAttribute('href');
    const focused = linksTo(address).indexOf(document.activeElement);
    const notice = main().querySelector('.notice.good');
    show(page);
    const isOver = notice?.querySelector('.countdown')?.dataset.seconds === '0';
    if (notice && !isOver && !main().querySelector('.notice')) { // the result of a request, which only its answer has
      notice.removeAttribute('role');
      main().querySelector('h1').after(notice);
    }
    linksTo(address)[focused]?.focus({preventScroll: true});
  } catch (error) {
    tellFailure(error);
  } finally {
    isRefreshing = false;
  }
}

function tick() {
  for (const left of document.querySelectorAll('.countdown')) {
    const seconds = Math.max(left.dataset.seconds - 1, 0);
    left.dataset.seconds = seconds;
    if (seconds < 120) left.textContent = seconds + ' s';
  }
}

document.addEventListener('click', event => {
  const link = event.target.closest('a[href^="./"]:not(.skip)');
  if (!link || event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  visit(link.getAttribute('href'));
});

document.addEventListener('submit', event => {
  event.preventDefault();
  const form = event.target;
  if (form.id === 'token-form') {
    setToken(document.getElementById('token').value.trim().replace(/^bearer\s+/i, ''));
    visit(main().dataset.path);
    return;
  }
  const fields = new URLSearchParams(new FormData(form, event.submitter));
  if (form.method === 'post') visit(form.action, {method: 'POST', body: fields});
  else visit(form.getAttribute('action') + '?' + fields);
});

document.getElementById('forget-token').addEventListener('click', () => {
  setToken('');
  visit(main().dataset.path);
});

addEventListener('popstate', () => visit(location.href));
document.addEventListener('visibilitychange', refresh);
markPresentPage();
setInterval(refresh, refreshInterval);
setInterval(tick, 1000);

// The browser has loaded this page without the token.
setToken(tokenStorage?.getItem(tokenKey) ?? '');
if (token) visit(location.href);
