// A double click sends a form once. A page that stays, as after a download, may send it again later.
{
  let sent, timer;
  addEventListener('pageshow', () => { sent = null; });
  document.addEventListener('submit', (event) => {
    const form = [event.target.getAttribute('action'), ...new FormData(event.target, event.submitter)].join();
    if (form === sent) return event.preventDefault();
    sent = form;
    clearTimeout(timer);
    timer = setTimeout(() => { sent = null; }, 10000);
  });
}
