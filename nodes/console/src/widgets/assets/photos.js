'use strict';
// The grid of photos grows while it is scrolled, and its viewer follows swipes and arrow keys.
(() => {
  const viewer = document.getElementById('viewer');
  const [title, stage, picture, failure, link] = ['.name', '.stage', 'img', '.stage p', 'a'].map((part) => viewer.querySelector(part));
  const steps = viewer.querySelectorAll('[value]');
  const thumbnails = () => [...document.querySelectorAll('.tiles img')];
  let current, fetching, growing, touch;

  // After a failure the link to the next page stays, and leads to the reason.
  function grow() {
    const grid = document.querySelector('.tiles');
    const next = document.querySelector('a[rel=next]');
    if (!grid || !next || growing || grid.getBoundingClientRect().bottom > 3 * innerHeight) return;
    growing = Object.assign(new XMLHttpRequest(), { responseType: 'document' });
    growing.onload = () => {
      const page = growing.response;
      const more = page?.querySelector('.tiles');
      if (!more) return page?.querySelector('#reading') && setTimeout(() => { growing = null; grow(); }, 1000);
      grid.append(...more.children);
      const further = page.querySelector('a[rel=next]');
      if (further) next.replaceWith(further);
      else next.remove();
      growing = null;
      mark();
    };
    growing.open('GET', next.href);
    growing.send();
  }

  function neighbour(by) {
    const all = thumbnails();
    return all[all.indexOf(current) + by];
  }

  function mark() {
    for (const step of steps) step.disabled = !neighbour(+step.value);
  }

  // One whole photo is fetched at a time, so quick swipes fetch only the last.
  function sharpen() {
    if (fetching || !viewer.open) return;
    const of = current;
    fetching = Object.assign(new Image(), { alt: '', draggable: false, className: 'whole' });
    fetching.onload = fetching.onerror = ({ type, target }) => {
      fetching = null;
      if (of !== current) return sharpen();
      failure.hidden = type === 'load';
      picture.hidden = true;
      if (type === 'load') stage.append(target);
    };
    fetching.src = of.src.replace('/thumbnail?', '/picture?');
  }

  function show(thumbnail) {
    if (!thumbnail) return;
    current = thumbnail;
    stage.querySelector('.whole')?.remove();
    Object.assign(picture, { src: current.src, hidden: false });
    failure.hidden = true;
    title.textContent = [...current.closest('li').querySelectorAll('a, strong')].map((part) => part.textContent).join(' · ');
    link.href = current.parentElement.href;
    if (!viewer.open) viewer.showModal();
    current.scrollIntoView({ block: 'nearest' });
    mark();
    sharpen();
  }

  document.addEventListener('click', (event) => {
    const thumbnail = event.target.closest('.tiles a')?.querySelector('img');
    if (!thumbnail || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    show(thumbnail);
  });
  for (const step of steps) step.addEventListener('click', () => show(neighbour(+step.value)));
  addEventListener('keydown', ({ key }) => viewer.open && show(neighbour({ ArrowLeft: -1, ArrowRight: 1 }[key])));
  // A second finger zooms, and is no swipe.
  stage.addEventListener('pointerdown', (event) => { touch = event.isPrimary ? event : null; });
  stage.addEventListener('pointerup', ({ clientX, clientY }) => {
    const way = touch ? touch.clientX - clientX : 0;
    if (Math.abs(way) > 40 && Math.abs(way) > Math.abs(touch.clientY - clientY)) show(neighbour(Math.sign(way)));
    touch = null;
  });
  viewer.addEventListener('close', () => current.parentElement.focus());
  addEventListener('scroll', grow, { passive: true });
})();
