// A photo of a QR code is drawn small here and sent as grey pixels, so the daemon reads no picture format.
document.addEventListener('change', async ({ target: input }) => {
  if (!input.dataset.picture || !input.files[0]) return;
  const state = document.getElementById('picture-state'), side = 960;
  state.textContent = input.dataset.reading;
  try {
    const photo = await createImageBitmap(input.files[0]);
    const canvas = Object.assign(document.createElement('canvas'), { width: side, height: side }).getContext('2d');
    const scale = side / Math.max(photo.width, photo.height);
    canvas.fillStyle = '#fff';
    canvas.fillRect(0, 0, side, side);
    canvas.imageSmoothingQuality = 'high';
    canvas.drawImage(photo, 0, 0, photo.width * scale, photo.height * scale);
    const rgba = canvas.getImageData(0, 0, side, side).data;
    const body = new Uint8Array(side * side).map((_, n) => (rgba[4 * n] + 2 * rgba[4 * n + 1] + rgba[4 * n + 2]) / 4);
    const answer = await fetch(input.dataset.picture, { method: 'POST', body });
    if (answer.redirected) location.assign(answer.url);
    else state.textContent = answer.status === 422 ? await answer.text() : input.dataset.failed;
  } catch {
    state.textContent = input.dataset.failed;
  }
  input.value = '';
});
